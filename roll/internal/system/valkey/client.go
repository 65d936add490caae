package valkey

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"os"
	"slices"
	"strings"
	"syscall"

	"github.com/gomodule/redigo/redis"

	"tidal/roll/internal/system"
)

// These commands have no arguments with spaces, so they are written as they are typed.
const (
	commandInfo        = "INFO"
	commandClusterInfo = "CLUSTER INFO"
	commandNodes       = "CLUSTER NODES"
	commandSlots       = "CLUSTER SLOTS"
	commandBusTLS      = "CONFIG GET tls-cluster"
	commandSettings    = "CONFIG GET save shutdown-on-sigterm dir min-replicas-to-write"
)

// queries reads from a cluster, and changes nothing.
type queries interface {
	// ask sends some commands over one connection, and returns one reading for each.
	ask(ctx context.Context, node system.Node, commands ...string) []system.Reading[string]
	// askAt sends a command to another address of a node than that in the recipe.
	askAt(ctx context.Context, node system.Node, address, command string) system.Reading[string]
	// resolve returns the IP addresses of a host.
	resolve(ctx context.Context, host string) ([]string, error)
}

// client implements queries with real connections.
type client struct{ recipe system.Recipe }

func (c *client) ask(ctx context.Context, node system.Node, commands ...string) []system.Reading[string] {
	ctx, cancel := context.WithTimeout(ctx, c.recipe.Timeout)
	defer cancel()

	answers := make([]system.Reading[string], len(commands))
	err := c.withConnection(ctx, node, func(connection redis.Conn) error {
		for i, command := range commands {
			text, commandErr := send(ctx, connection, strings.Fields(command)...)
			answers[i] = system.Read(text, explain(ctx, commandErr))
		}
		return nil
	})
	if err != nil {
		for i := range answers {
			answers[i].Err = explain(ctx, err)
		}
	}
	return answers
}

// askAt does not log in, because the address may lead to a stranger, who must not get the password.
func (c *client) askAt(ctx context.Context, node system.Node, address, command string) system.Reading[string] {
	stream, err := c.dial(ctx, address, node)
	if err != nil {
		return system.Read("", system.PlainCause(ctx, err))
	}
	connection := redis.NewConn(stream, 0, 0)
	defer func() { _ = connection.Close() }() // The command has had its answer by then.

	text, err := send(ctx, connection, strings.Fields(command)...)
	return system.Read(text, explain(ctx, err))
}

func (c *client) resolve(ctx context.Context, host string) ([]string, error) {
	ctx, cancel := context.WithTimeout(ctx, c.recipe.Timeout)
	defer cancel()
	return net.DefaultResolver.LookupHost(ctx, host)
}

// withConnection connects to a node, logs in, and calls use.
func (c *client) withConnection(ctx context.Context, node system.Node, use func(redis.Conn) error) error {
	address := net.JoinHostPort(node.Values["host"], node.Values["port"])
	stream, err := c.dial(ctx, address, node)
	if err != nil {
		return err
	}
	connection := redis.NewConn(stream, 0, 0)
	defer func() { _ = connection.Close() }() // Every command has had its answer by then.

	if err = c.logIn(ctx, connection, node.Values[valueUser]); err != nil {
		return err
	}
	return use(connection)
}

// logIn uses the password from the variables that valkey-cli reads.
func (c *client) logIn(ctx context.Context, connection redis.Conn, user string) error {
	password := cmp.Or(c.recipe.Getenv("VALKEYCLI_AUTH"), c.recipe.Getenv("REDISCLI_AUTH"))
	if user == "" && password == "" {
		return nil
	}
	// Naming the default user also works on a server that has no password.
	_, err := send(ctx, connection, "AUTH", cmp.Or(user, "default"), password)
	return err
}

// dial connects, with TLS if the recipe has trusted authorities. The client's own dialer would let a handshake
// outlast ctx.
func (c *client) dial(ctx context.Context, address string, node system.Node) (net.Conn, error) {
	if c.recipe.CA == "" {
		return (&net.Dialer{}).DialContext(ctx, "tcp", address)
	}

	config := &tls.Config{MinVersion: tls.VersionTLS12}
	if transport, isPlain := c.recipe.HTTP.Transport.(*http.Transport); isPlain && transport.TLSClientConfig != nil {
		config = transport.TLSClientConfig.Clone()
	}
	config.NextProtos = nil
	config.ServerName = cmp.Or(config.ServerName, node.Values["host"]) // The node has the same certificate at each address.

	// Valkey and valkey-cli compare no names, so many clusters have one certificate for all nodes.
	if node.Values[valueVerifyHost] == "false" {
		config.InsecureSkipVerify = true
		config.VerifyConnection = func(state tls.ConnectionState) error { return verifyChain(state.PeerCertificates, config.RootCAs) }
	}
	return (&tls.Dialer{Config: config}).DialContext(ctx, "tcp", address)
}

// verifyChain checks all that TLS usually checks of a server's certificate, except its names.
func verifyChain(chain []*x509.Certificate, authorities *x509.CertPool) error {
	options := x509.VerifyOptions{Roots: authorities, Intermediates: x509.NewCertPool()}
	for _, intermediate := range chain[1:] {
		options.Intermediates.AddCert(intermediate)
	}
	_, err := chain[0].Verify(options)
	return err
}

// send runs one command, and returns its answer as text. A list of names and values, as CONFIG GET
// answers, becomes lines in the form of INFO. Any other list has one line for each element.
func send(ctx context.Context, connection redis.Conn, words ...string) (string, error) {
	reply, err := redis.DoContext(connection, ctx, words[0], redis.Args{}.AddFlat(words[1:])...)
	if err != nil {
		return "", err
	}

	switch value := reply.(type) {
	case nil:
		return "", nil
	case []byte:
		return string(value), nil
	case []any:
		if strings.Join(words, " ") == commandSlots {
			return endpointsOfPrimaries(value)
		}
		if strings.HasPrefix(strings.Join(words, " "), commandDetails) {
			return namesOfKnownCommands(value)
		}
		if words[0] != "CONFIG" {
			lines, linesErr := redis.Strings(value, nil)
			return strings.Join(lines, "\r\n"), linesErr
		}

		pairs, pairsErr := redis.StringMap(value, nil)
		var text strings.Builder
		for _, name := range slices.Sorted(maps.Keys(pairs)) {
			text.WriteString(name + ":" + pairs[name] + "\r\n")
		}
		return text.String(), pairsErr
	}
	return fmt.Sprint(reply), nil
}

// endpointsOfPrimaries returns a line for each range in an answer to CLUSTER SLOTS, with the host of its primary.
func endpointsOfPrimaries(ranges []any) (string, error) {
	var hosts []string
	for _, slots := range ranges {
		var first, last int
		var primary []any
		var host string

		parts, err := redis.Values(slots, nil)
		if err == nil {
			_, err = redis.Scan(parts, &first, &last, &primary)
		}
		if err == nil {
			_, err = redis.Scan(primary, &host)
		}
		if err != nil {
			return "", err
		}
		hosts = append(hosts, host)
	}
	return strings.Join(hosts, "\r\n"), nil
}

// isRefusal reports whether Valkey has answered with an error that begins with prefix.
func isRefusal(err error, prefix string) bool {
	answered, isAnswer := errors.AsType[redis.Error](err)
	return isAnswer && strings.HasPrefix(string(answered), prefix)
}

// explain prepares an error for the operator. If Valkey has answered with it, then the node runs, and what
// tidal wanted to know is unknown.
func explain(ctx context.Context, err error) error {
	_, hasWrongName := errors.AsType[x509.HostnameError](err)
	switch {
	case err == nil:
		return nil
	case isRefusal(err, "NOAUTH"), isRefusal(err, "WRONGPASS"):
		return system.Unknownf("it refuses the login; export REDISCLI_AUTH, and set the value user for a user of the access control list")
	case isRefusal(err, ""):
		return system.Unknownf("%v", err)
	case hasWrongName:
		return system.Unknownf(`%v; the value verify_host = "false" accepts any name, as valkey-cli does`, err)
	case errors.Is(err, os.ErrDeadlineExceeded):
		return system.ErrTimeout
	case errors.Is(err, io.EOF), errors.Is(err, syscall.ECONNRESET):
		return errors.New("it has closed the connection, as it does at maxclients, or if only one side uses TLS")
	}
	return system.PlainCause(ctx, err)
}
