package certs

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"net/url"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"tidal/cmd/tidal/internal/console"
	"tidal/node/api"
	"tidal/node/client"
	"tidal/node/kit/dialer"
	"tidal/node/kit/fault"
	"tidal/pki"
)

const (
	defaultPort   = "8433"
	verifyTimeout = 10 * time.Second // for one server
)

// checkServer is certs check with --server. It prints each step of a connection to that server.
func (a *app) checkServer(c *cli.Context, opts *checkOptions) error {
	if !c.IsSet(flagServer) {
		return fault.Usagef("certs check: --node goes with --server")
	}
	if c.NArg() > 0 || c.IsSet(flagName) || c.IsSet(flagEndpoint) {
		return fault.Usagef("certs check: --server takes neither files nor --name or --endpoint")
	}

	address, err := serverAddress(opts.server)
	if err != nil {
		return err
	}
	if err = checkServerFlags(c, opts); err != nil {
		return err
	}

	files := pki.Files{CA: c.String(flagCA), Cert: c.String(flagCert), Key: c.String(flagKey)}
	if dir := opts.dir; dir != "" {
		files = pki.Files{
			CA:   filepath.Join(dir, "bundle.crt"),
			Cert: filepath.Join(dir, "tls.crt"),
			Key:  filepath.Join(dir, "tls.key"),
		}
	}
	if files == (pki.Files{}) {
		t, targetErr := a.Target(c)
		if targetErr != nil {
			return fault.WithHint(targetErr, "give --ca, --cert and --key, or a context with --cluster")
		}
		files = t.Files()
	}

	exam, err := a.examineAnyServer(c.Context, address, opts.node, files)
	if err != nil {
		return err
	}

	if console.Format(c) == console.FormatJSON {
		err = a.WriteJSON(exam)
	} else {
		err = a.printExam(exam)
	}
	if err != nil {
		return err
	}

	if bad := exam.Failed(); bad != nil {
		return fault.WithHint(fault.WithCode(fault.Auth, fmt.Errorf("%s: %s is at fault: %s", address.Host, bad.Side, bad.Detail)), bad.Hint)
	}
	return nil
}

// checkServerFlags refuses conflicting flags.
func checkServerFlags(c *cli.Context, opts *checkOptions) error {
	own := c.IsSet(flagCert) || c.IsSet(flagKey)
	switch {
	case c.IsSet(flagCluster) && (own || c.IsSet(flagCA)):
		return fault.Usagef("certs check: --cluster cannot be combined with --ca, --cert or --key")
	case c.IsSet(flagDir) && (own || c.IsSet(flagCA) || c.IsSet(flagCluster)):
		return fault.Usagef("certs check: --dir cannot be combined with --cluster, --ca, --cert or --key")
	case own && !c.IsSet(flagCA):
		return fault.Usagef("certs check: --cert and --key go with --ca")
	}
	if node := opts.node; node != "" {
		return fault.WithCode(fault.Usage, api.CheckNode(node))
	}
	return nil
}

// examine connects to the server at address, and checks the certificates of both sides. The
// server's certificate must be valid for host.
func (a *app) examine(ctx context.Context, address, host, node string, pair *pki.Keypair) (pki.Exam, error) {
	ctx, cancel := context.WithTimeout(ctx, verifyTimeout)
	defer cancel()
	dial := a.Dial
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
		port = defaultPort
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

func (a *app) printExam(x pki.Exam) error {
	var rows [][]string
	for _, check := range x.Checks {
		verdict := "ok"
		if !check.OK {
			verdict = "failed: " + check.Side
		}
		rows = append(rows, []string{check.Name, verdict, check.Detail})
	}
	return a.WriteTable([]string{"CHECK", "VERDICT", "DETAIL"}, rows)
}
