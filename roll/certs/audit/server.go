package audit

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"tidal/node/client"
	"tidal/node/config"
	"tidal/node/kit/dialer"
	"tidal/node/kit/fault"
	"tidal/pki"
	"tidal/pki/certrules"
	"tidal/pki/handshake"
	"tidal/roll/contexts"
	"tidal/roll/profile/systems"
)

// verifyTimeout limits the examination of one server.
const verifyTimeout = 10 * time.Second

// ExamineServer checks the connection to a server. A tidal node gets all of tidal's checks, and
// any other server only the general checks of TLS. If node is not empty, the server is taken to be
// a tidal node.
func ExamineServer(ctx context.Context, dial contexts.DialFunc, address *url.URL, node string, files pki.Files) (pki.Exam, error) {
	pair, unfitForTidal := pki.LoadClient(files, time.Now())
	examineNode := func() (pki.Exam, error) {
		if unfitForTidal != nil {
			return pki.Exam{}, fault.WithCode(fault.Auth, fmt.Errorf("this side: %w", unfitForTidal))
		}
		return examine(ctx, dial, address.Host, address.Hostname(), node, pair)
	}

	clientTLS, err := contexts.ClientTLS(files)
	if err != nil || node != "" {
		// If the files are unreadable, examineNode gives a better explanation than err does.
		return examineNode()
	}

	limited, cancel := context.WithTimeout(ctx, verifyTimeout)
	defer cancel()
	result, err := handshake.Try(limited, address, clientTLS.Certificates)
	if errors.Is(err, handshake.ErrTimeout) {
		err = fmt.Errorf("%w: %s sends nothing for %s", client.ErrUnreachable, address.Host, verifyTimeout)
		return pki.Exam{}, fault.WithHint(err, "the server's process is frozen, its machine is overloaded, or a firewall drops the connection")
	}
	if err != nil {
		return failedHandshake(address, err)
	}

	if address.Scheme == "" && mayBeTidal(limited, address, clientTLS, result) {
		return examineNode()
	}
	return pki.ExamineHandshake(address.Hostname(), clientTLS, result, time.Now()), nil
}

func failedHandshake(address *url.URL, cause error) (pki.Exam, error) {
	if failure, ok := errors.AsType[*net.OpError](cause); ok && failure.Op == "dial" {
		err := fmt.Errorf("%w: %s: %w", client.ErrUnreachable, address.Host, failure.Err)
		return pki.Exam{}, fault.WithHint(err, "is the server running, and is this its address?")
	}
	check := pki.Check{
		Name:   "handshake",
		Side:   pki.SideServer,
		Detail: "it does not speak TLS with this client: " + cause.Error(),
		Hint:   "is this the right port? For PostgreSQL write postgres://HOST:PORT, and for NATS nats://HOST:PORT",
	}
	return pki.Exam{Host: address.Hostname(), Checks: []pki.Check{check}}, nil
}

// mayBeTidal reports whether a server could be a tidal node, and returns true in case of doubt. The
// certificate alone does not tell, since tidal issues certificates for other systems too. So
// mayBeTidal also sends an HTTP request, but only if the server agrees to HTTP in the TLS
// handshake. Valkey would log such a request as an attack.
func mayBeTidal(ctx context.Context, address *url.URL, clientTLS *tls.Config, first handshake.Result) bool {
	hasIdentity := slices.ContainsFunc(certrules.Identities(first.Chain[0]), func(uri string) bool {
		_, err := pki.ParseIdentity(uri)
		return err == nil
	})
	if !hasIdentity {
		return false
	}
	if offer, err := handshake.Try(ctx, address, clientTLS.Certificates, "http/1.1"); err != nil || offer.Protocol == "" {
		return false
	}

	unverified := clientTLS.Clone()
	// Skipping verification is safe, because the response only decides which checks to run, and
	// those checks verify the server.
	unverified.InsecureSkipVerify = true
	transport := &http.Transport{TLSClientConfig: unverified, DisableKeepAlives: true}
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, "https://"+address.Host+"/health/live", http.NoBody)
	if err != nil {
		return true
	}

	response, err := transport.RoundTrip(request)
	if err != nil {
		return true
	}
	_ = response.Body.Close() // Only the status and the headers are needed.
	return response.StatusCode != http.StatusNotFound && response.Header.Get("Cache-Control") == "no-store"
}

// examine connects to the server at address, and checks the certificates of both sides. The
// server's certificate must be valid for host.
func examine(ctx context.Context, dial contexts.DialFunc, address, host, node string, pair *pki.Keypair) (pki.Exam, error) {
	ctx, cancel := context.WithTimeout(ctx, verifyTimeout)
	defer cancel()

	if dial == nil {
		dial = new(dialer.Dialer).DialContext
	}
	conn, err := dial(ctx, "tcp", address)
	if err != nil {
		if op, ok := errors.AsType[*net.OpError](err); ok {
			err = op.Err
		}
		return pki.Exam{}, fault.WithHint(fmt.Errorf("%w: %s: %w", client.ErrUnreachable, address, err), "is the node running, and is this its address?")
	}

	exam := pki.Examine(ctx, conn, host, node, pair, time.Now())
	if exam.Serial == "" && ctx.Err() != nil {
		return pki.Exam{}, fault.WithHint(fmt.Errorf("%w: %s accepts the connection but sends nothing for %s", client.ErrUnreachable, address, verifyTimeout), "the server's process is frozen, or its machine is overloaded")
	}
	return exam, nil
}

// ServerAddress parses the value of --server. It drops the scheme, except for postgres and nats,
// which need their own handshakes.
func ServerAddress(server string) (*url.URL, error) {
	host, port, err := hostPort(server)
	if err != nil {
		return nil, err
	}
	usualPorts := map[string]string{"postgres": systems.PostgresPort, "nats": systems.NATSClientPort}
	if given, invalid := url.Parse(server); invalid == nil && given.Host != "" && usualPorts[given.Scheme] != "" {
		port = cmp.Or(given.Port(), usualPorts[given.Scheme])
		return &url.URL{Scheme: given.Scheme, Host: net.JoinHostPort(host, port)}, nil
	}
	return &url.URL{Host: net.JoinHostPort(host, port)}, nil
}

// hostPort parses HOST, HOST:PORT, an IP address or a URL.
func hostPort(text string) (host, port string, err error) {
	if strings.Contains(text, "://") {
		u, urlErr := url.Parse(text)
		if urlErr != nil || u.Hostname() == "" {
			return "", "", fault.Usagef("%q is not a server address", text)
		}
		text = u.Host
	}
	host, port, err = net.SplitHostPort(text)
	if err != nil { // no port
		host = strings.Trim(text, "[]")
		port = strconv.Itoa(config.DefaultPort)
	}
	_, notIP := netip.ParseAddr(host)
	n, err := strconv.ParseUint(port, 10, 16)
	isMalformedIPv6 := strings.Contains(host, ":") && notIP != nil
	hasBadPort := err != nil || n == 0
	if host == "" || isMalformedIPv6 || hasBadPort {
		return "", "", fault.WithHint(fault.Usagef("%q is not a server address", text), "write HOST or HOST:PORT")
	}
	return host, port, nil
}
