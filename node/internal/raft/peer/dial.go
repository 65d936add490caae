package peer

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"strings"
	"syscall"
	"time"

	"tidal/node/internal/format/wire"
	"tidal/node/kit/dialer"
)

// Path is the URL path for peer connections, and Upgrade the protocol to request there.
const (
	Path    = "/internal/peer"
	Upgrade = "tidal-peer"
)

// target is a parsed address URL.
type target struct {
	secure bool
	host   string // host:port, as in the URL
	name   string // host name that the certificate must match
}

// parseAddress reads https://host:port or http://host:port.
func parseAddress(address string) (target, error) {
	u, err := url.Parse(address)
	if err != nil {
		return target{}, fmt.Errorf("address %q is not a URL of the form https://host:port", address)
	}
	if (u.Scheme != "https" && u.Scheme != "http") || u.Hostname() == "" || u.Port() == "" {
		return target{}, fmt.Errorf("address %q is not of the form https://host:port", address)
	}
	return target{
		secure: u.Scheme == "https",
		host:   net.JoinHostPort(u.Hostname(), u.Port()),
		// A server refuses a name that ends in a dot, and certificates have none.
		name: strings.TrimSuffix(u.Hostname(), "."),
	}, nil
}

// dial connects to a peer at an address or its override, and performs the handshake. ctx covers
// only the dial and the handshake.
func (t *Transport) dial(ctx context.Context, address, node string, kind wire.ConnKind) (*session, error) {
	to, err := parseAddress(address)
	if host := t.overrideOf(to.host); host != "" && err == nil && t.checkFenced() == nil {
		if s, wrong := t.connect(ctx, to.at(host), node, kind); wrong == nil {
			return s, nil
		}
		// An aborted attempt proves nothing, and no search would restore the override while the other link is connected.
		if ctx.Err() == nil && !t.connected(node) {
			t.dropOverride(to.host)
		}
	}
	return t.dialAddress(ctx, address, node, kind)
}

// dialAddress is dial without overrides. The remote must have the id node, unless node is "".
func (t *Transport) dialAddress(ctx context.Context, address, node string, kind wire.ConnKind) (*session, error) {
	if err := t.checkFenced(); err != nil {
		return nil, err
	}
	to, err := parseAddress(address)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", address, err)
	}
	s, err := t.connect(ctx, to, node, kind)
	switch {
	case err == nil:
		return s, nil
	case errors.Is(err, syscall.ECONNREFUSED):
		return nil, fmt.Errorf("%s: %w: %w", address, ErrRefused, err)
	}
	return nil, fmt.Errorf("%s: %w", address, err)
}

func (t *Transport) connect(ctx context.Context, to target, node string, kind wire.ConnKind) (*session, error) {
	if to.secure != (t.o.TLS != nil) {
		return nil, errors.New("https and http cannot be mixed: all nodes must use the same scheme")
	}
	dctx, cancel := context.WithTimeout(ctx, dialTimeout)
	defer cancel()
	conn, err := t.o.Dial(dctx, "tcp", to.host)
	if err != nil {
		return nil, err
	}
	raw := conn
	stop := context.AfterFunc(ctx, func() { _ = raw.Close() })
	defer stop()
	s, err := t.dialHandshake(ctx, conn, to, node, kind)
	if err != nil {
		_ = raw.Close()
		if ctx.Err() != nil {
			err = ctx.Err()
		}
		return nil, err
	}
	return s, nil
}

// dialHandshake is the dialling side of the handshake: TLS, upgrade, hellos and verdicts.
func (t *Transport) dialHandshake(ctx context.Context, conn net.Conn, to target, node string, kind wire.ConnKind) (*session, error) {
	if err := conn.SetDeadline(time.Now().Add(handshakeTimeout)); err != nil {
		return nil, err
	}
	var state *tls.ConnectionState
	var own *x509.Certificate
	if to.secure {
		conn = &batchingConn{Conn: conn}
		c := tls.Client(conn, t.clientTLS(node, to.name, &own))
		if err := c.HandshakeContext(ctx); err != nil {
			t.reportUntrusted(node, err)
			return nil, err
		}
		cs := c.ConnectionState()
		state = &cs
		conn = c
	}
	s := newSession(conn, conn, t.started)
	s.own = own
	s.setTLS(state)
	if err := s.upgrade(to.host); err != nil {
		return nil, err
	}
	local := t.hello(kind)
	if _, err := conn.Write(frameHello(nil, &local)); err != nil {
		return nil, err
	}
	if err := s.readHello(); err != nil {
		return nil, err
	}
	if err := s.readVerdict(); err != nil {
		t.fenceIfWrongDisk(err)
		return nil, err
	}
	refusal := t.checkHello(&local, &s.remote, state, node)
	if _, err := conn.Write(frameVerdict(nil, refusal)); err != nil {
		return nil, err
	}
	if node == "" || node == s.remote.Incarnation.Node { // a different node at this address is not at fault
		t.reportRefusal(&s.remote, refusal)
	}
	if refusal != nil {
		return nil, fmt.Errorf("this node refuses %s: %s", s.remote.Incarnation, refusal.Error())
	}
	return s, t.establish(s, &local)
}

// HelloMark is an ALPN protocol that peers offer and no node selects. It identifies a peer's handshake before the
// certificates do, and proves nothing.
const HelloMark = "tidal-peer"

// clientTLS returns the configuration for dialling a node at a host name. The handshake stores the
// presented client certificate in own.
func (t *Transport) clientTLS(node, name string, own **x509.Certificate) *tls.Config {
	c := t.o.TLS(node).Clone()
	if c.ServerName == "" {
		c.ServerName = name
	}
	c.NextProtos = []string{"http/1.1", HelloMark}
	c.DynamicRecordSizingDisabled = true // a partial frame is useless, so small records gain nothing
	if choose := c.GetClientCertificate; choose != nil {
		c.GetClientCertificate = func(r *tls.CertificateRequestInfo) (*tls.Certificate, error) {
			cert, err := choose(r)
			if err == nil {
				*own = cert.Leaf
			}
			return cert, err
		}
	}
	return c
}

// upgrade asks the HTTP server for the peer protocol.
func (s *session) upgrade(host string) error {
	const form = "GET " + Path + " HTTP/1.1\r\nHost: %s\r\nConnection: Upgrade\r\nUpgrade: " + Upgrade + "\r\n\r\n"
	if _, err := fmt.Fprintf(s.conn, form, host); err != nil {
		return err
	}
	answer, err := http.ReadResponse(s.br, &http.Request{Method: http.MethodGet})
	if err != nil {
		return firstReadError(err)
	}
	if answer.StatusCode == http.StatusSwitchingProtocols && strings.EqualFold(answer.Header.Get("Upgrade"), Upgrade) {
		return nil
	}
	defer func() { _ = answer.Body.Close() }()
	text, _ := io.ReadAll(io.LimitReader(answer.Body, 512)) // best effort, for the message
	return fmt.Errorf("no tidal node answers there: %s: %.512q", answer.Status, strings.TrimSpace(string(text)))
}

// firstReadError classifies an error of the first read. Under TLS 1.3, that read reveals whether
// the server rejected the client's certificate.
func firstReadError(err error) error {
	if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
		return errClosedByPeer
	}
	if dialer.IsAlert(err) {
		return fmt.Errorf("%w: %w", errCertificate, err)
	}
	return err
}

// CallAddress calls the node at a URL over a new connection, and also returns that node's hello.
// ctx should have a deadline. Method 0 performs only the handshake. Errors are as for Call; the
// hello is zero if the error wraps ErrUnreachable.
func (t *Transport) CallAddress(ctx context.Context, address string, method wire.Method, payload []byte) (wire.Hello, []byte, error) {
	if err := checkSize(payload); err != nil {
		return wire.Hello{}, nil, err
	}
	s, err := t.dialAddress(ctx, address, "", wire.ConnCall)
	if err != nil {
		return wire.Hello{}, nil, fmt.Errorf("%w: %w", ErrUnreachable, err)
	}
	defer s.close(errClosed)
	if method == 0 {
		return s.remote, nil, nil
	}
	stop := context.AfterFunc(ctx, func() { s.close(ctx.Err()) })
	defer stop()
	answer, err := s.roundTrip(appendCall(ctx, 1, method, payload))
	if err == nil {
		if answer.Err != nil {
			return s.remote, nil, answer.Err
		}
		return s.remote, answer.Payload, nil
	}
	if ctx.Err() != nil {
		err = ctx.Err()
	}
	return s.remote, nil, fmt.Errorf("%w: %s: %w", ErrBroken, address, err)
}

// roundTrip sends the only call of a connection and reads its reply.
func (s *session) roundTrip(frame []byte) (wire.Reply, error) {
	if err := s.writeAll(wire.AppendFrame(nil, wire.FrameCall, frame), writeTimeout); err != nil {
		return wire.Reply{}, err
	}
	kind, payload, err := wire.ReadFrame(s.br, wire.MaxFrame)
	if err != nil {
		return wire.Reply{}, err
	}
	if kind != wire.FrameReply {
		return wire.Reply{}, unexpected(kind)
	}
	return wire.DecodeReply(payload)
}
