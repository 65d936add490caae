package server

import (
	"bufio"
	"context"
	"crypto/tls"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"tidal/node/api"
	"tidal/node/internal/sys/answer"
)

const (
	// http2Hold is the longest wait of an HTTP/2 connection for OpenHTTP2. gRPC clients give an attempt 20 s.
	http2Hold = 10 * time.Second
	// recycleSpread is the time over which callers reconnect after a change of certificates. All nodes may renew
	// together, and kube-apiserver has some 60 connections to each: at once, its calls would wait for all the handshakes.
	recycleSpread = 3 * time.Second
	// prefaceStart is the part of the HTTP/2 preface that net/http takes for a request.
	prefaceStart = "PRI * HTTP/2.0\r\n\r\n"
	// gatewayRoute is the Route in the events of etcd's JSON gateway.
	gatewayRoute = "/v3"
)

// Etcd serves etcd's v3 API on the server's connections.
type Etcd interface {
	// ServeHTTP2 serves a connection from its preface on. It returns when the connection is closed and its calls have
	// ended. When ctx ends, it cuts them off.
	ServeHTTP2(ctx context.Context, nc net.Conn, c *Caller)
	// ServeJSON answers a request of the JSON gateway. body reads the body of the request to a table, up to a limit.
	ServeJSON(w http.ResponseWriter, r *http.Request, c *Caller, body func(table string, limit int) ([]byte, error))
}

// Caller is the client of an HTTP/2 connection, or of one request to the JSON gateway.
type Caller struct {
	s      *Server
	client *answer.Client
	tls    *tls.ConnectionState
	admit  func() error            // takes a place in the budget of connections
	cancel context.CancelCauseFunc // cuts off an HTTP/2 connection; nil at the gateway

	calls      atomic.Int64 // open, including streams
	lastActive atomic.Int64 // last end of a call, in nanoseconds after Server.started
	leaving    chan struct{}
	leaveOnce  sync.Once
}

func (s *Server) newCaller(nc net.Conn, cs *tls.ConnectionState) *Caller {
	c := &Caller{s: s, client: clientOf(nc), tls: cs, leaving: make(chan struct{}), admit: func() error { return nil }}
	c.touch()
	return c
}

// Enter authenticates a call. Unless it returns an error, which is an *api.Error, Exit must follow.
func (c *Caller) Enter() (api.Principal, error) {
	principal, err := c.identify()
	if err == nil {
		err = c.admit()
	}
	if err == nil {
		c.calls.Add(1)
	}
	return principal, err
}

// Exit ends a call.
func (c *Caller) Exit() {
	c.touch()
	c.calls.Add(-1)
}

// Request counts a request in Server.Activity until done is called.
func (c *Caller) Request() (done func()) {
	c.s.begin()
	return c.s.end
}

// Receiver returns the connection as the budget of answers knows it.
func (c *Caller) Receiver() *answer.Client { return c.client }

// Leaving is closed when the client must reconnect: the node stops, or a certificate has changed or ends.
func (c *Caller) Leaving() <-chan struct{} { return c.leaving }

func (c *Caller) leave() { c.leaveOnce.Do(func() { close(c.leaving) }) }

// leaveSoon is leave at a random time within recycleSpread.
func (c *Caller) leaveSoon() {
	time.AfterFunc(rand.N(recycleSpread), c.leave) //nolint:gosec // not for security
}

func (c *Caller) touch() { c.lastActive.Store(int64(time.Since(c.s.started))) }

func (c *Caller) identify() (api.Principal, error) {
	end := expiry(c.tls)
	if err := checkCertificate(c.tls, !end.IsZero() && time.Now().After(end)); err != nil {
		return api.Principal{}, err
	}
	return c.s.identify(c.tls)
}

// http2 reports whether the connection speaks HTTP/2.
func (c *conn) http2() bool { return c.caller != nil && c.caller.cancel != nil }

// outstays reports whether the connection's caller must reconnect because of its own certificate.
func (c *conn) outstays(now time.Time) bool {
	if c.caller == nil {
		return false
	}
	if c.http2() && c.standing != admitted {
		return now.Sub(c.accepted) >= headerTimeout+http2Hold
	}
	return c.expiresSoon(now) || c.expired(now)
}

// addCaller assigns a caller to a connection. It returns false if the connection is not tracked, or is an HTTP/2
// connection that comes too late.
func (c *conns) addCaller(nc net.Conn, caller *Caller) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	entry, draining := c.open[nc], !c.drainCallersAt.IsZero()
	if entry == nil {
		return false
	}
	late := draining && entry.accepted.After(c.drainCallersAt)
	if caller.cancel != nil {
		if late || c.ended {
			return false
		}
		c.streams.Add(1)
		entry.tls, entry.handshaking, entry.used, entry.active = caller.tls, false, true, false
	}
	entry.caller = caller
	if entry.stale || c.ended || draining && !late {
		caller.leave()
	}
	return true
}

// removeCaller undoes addCaller.
func (c *conns) removeCaller(nc net.Conn, caller *Caller) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if caller.cancel != nil {
		c.forget(nc)
		c.streams.Done()
	} else if entry := c.open[nc]; entry != nil {
		entry.caller = nil
	}
}

// leaveIf asks the callers of the matching connections to reconnect.
func (c *conns) leaveIf(match func(*conn) bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, entry := range c.open {
		if entry.caller != nil && match(entry) {
			entry.caller.leave()
		}
	}
}

// OpenHTTP2 lets the HTTP/2 connections of a server from NewStarting through. Until then they get no preface, so a
// client that knows other nodes sends its calls there.
func (s *Server) OpenHTTP2() { close(s.gate.http2) }

// DrainCallers asks all callers to reconnect, and closes later HTTP/2 connections unserved. Their clients come back at
// once, so a restart calls it only after it has stopped accepting.
func (s *Server) DrainCallers() {
	s.conns.mu.Lock()
	s.conns.drainCallersAt = time.Now()
	s.conns.mu.Unlock()
	s.conns.leaveIf(func(*conn) bool { return true })
}

// serveALPN serves a connection whose TLS handshake chose HTTP/2.
func (s *Server) serveALPN(_ *http.Server, nc *tls.Conn, h http.Handler) {
	// net/http passes the connection's context in this way to x/net/http2 as well.
	if base, ok := h.(interface{ BaseContext() context.Context }); ok {
		s.serveHTTP2(base.BaseContext(), nc, new(nc.ConnectionState()), func() (net.Conn, error) { return nc, nil })
	}
}

// isPreface reports whether net/http has read the start of an HTTP/2 connection. That happens in plaintext, and with
// a gRPC client whose TLS configuration also offers HTTP/1.1.
func isPreface(r *http.Request) bool {
	return r.Method == "PRI" && r.ProtoMajor == 2 && r.RequestURI == "*" && len(r.Header) == 0
}

// servePreface takes a connection from net/http after isPreface, and serves it.
func (s *Server) servePreface(w http.ResponseWriter, r *http.Request) {
	nc, _ := r.Context().Value(connKey{}).(net.Conn)
	w.Header().Set("Connection", "close")
	s.serveHTTP2(r.Context(), nc, r.TLS, func() (net.Conn, error) {
		_, rw, err := http.NewResponseController(w).Hijack()
		if err != nil {
			return nil, err
		}
		ahead, err := rw.Peek(rw.Reader.Buffered())
		start := prefaceStart + string(ahead)
		br := bufio.NewReaderSize(strings.NewReader(start), len(start))
		_, _ = br.Peek(len(start)) // never fails
		return &bufferedTransport{bufferedConn{Conn: nc, br: br}}, err
	})
}

// bufferedTransport is a bufferedConn that tells the connection under TLS, if there is one.
type bufferedTransport struct{ bufferedConn }

// NetConn returns the lowest connection.
func (t *bufferedTransport) NetConn() net.Conn { return rawConn(t.Conn) }

// serveHTTP2 passes a connection to Options.Etcd, and closes it. take returns the connection as it is to be read.
func (s *Server) serveHTTP2(ctx context.Context, nc net.Conn, cs *tls.ConnectionState, take func() (net.Conn, error)) {
	if nc == nil {
		return
	}
	defer rawConn(nc).Close() //nolint:errcheck // it may be closed already
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(errClientLeft)
	c := s.newCaller(nc, cs)
	c.cancel = cancel
	if !s.conns.addCaller(nc, c) {
		return
	}
	defer s.conns.removeCaller(nc, c)
	in, err := take()
	if err != nil || !s.awaitHTTP2(ctx, c) || s.o.Etcd == nil {
		return
	}
	// A client without a certificate stays pending, and learns the cause from its calls.
	if _, err = c.identify(); err == nil && !s.admit(ctx, nc) {
		return
	}
	s.o.Etcd.ServeHTTP2(ctx, rawClosingConn{in}, c)
}

// awaitHTTP2 waits for OpenHTTP2, and reports whether it came.
func (s *Server) awaitHTTP2(ctx context.Context, c *Caller) bool {
	if s.gate == nil {
		return true
	}
	select {
	case <-s.gate.http2:
		return true
	default:
	}
	select {
	case <-s.gate.http2:
		return true
	case <-time.After(http2Hold):
	case <-c.leaving:
	case <-ctx.Done():
	}
	return false
}

// rawClosingConn closes without the TLS alert, which would block on a client that does not read.
type rawClosingConn struct{ net.Conn }

// Close implements net.Conn.
func (c rawClosingConn) Close() error { return rawConn(c.Conn).Close() }

// isGateway reports whether a request is for etcd's JSON gateway.
func (s *Server) isGateway(r *http.Request) bool {
	path := r.URL.Path
	return s.o.Etcd != nil && (path == "/version" || strings.HasPrefix(path, "/v3/") || strings.HasPrefix(path, "/v3beta/"))
}

// gateway passes a request to Options.Etcd. nc is its connection.
func (x *exchange) gateway(nc net.Conn) {
	c := x.s.newCaller(nc, x.r.TLS)
	c.admit = func() error { return x.admitConn(nc) }
	if x.s.conns.addCaller(nc, c) {
		defer x.s.conns.removeCaller(nc, c)
	}
	if x.route = gatewayRoute; x.r.Method == http.MethodPost || x.r.Method == http.MethodGet {
		x.method = x.r.Method
	}
	if x.r.ContentLength != 0 {
		x.expectBody()
	}
	x.s.o.Etcd.ServeJSON(gatewayResponse{x.w, x}, x.r, c, func(table string, limit int) ([]byte, error) {
		x.param = table
		body, err := x.body(limit, "the request")
		switch api.CodeOf(err) {
		case "": // net/http notices a disconnect only after the end of the body
			_, _ = io.Copy(io.Discard, x.r.Body)
		case api.CodeTooLarge, api.CodeTooMany:
			x.discardBody()
		default:
		}
		return body, err
	})
}

// gatewayResponse records the status of a response for the request's event.
type gatewayResponse struct {
	http.ResponseWriter

	x *exchange
}

// WriteHeader implements http.ResponseWriter.
func (w gatewayResponse) WriteHeader(status int) { w.x.writeHeader(status) }

// Unwrap serves http.ResponseController.
func (w gatewayResponse) Unwrap() http.ResponseWriter { return w.ResponseWriter }
