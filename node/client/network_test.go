package client_test

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"

	"tidal/node/api"
	"tidal/node/client"
)

// network connects the clients and nodes of a bubble in memory, so that time is virtual.
type network struct {
	mu sync.Mutex
	at map[string]*port // by address
}

// port is the listener of a node in the network.
type port struct {
	address string
	conns   chan net.Conn
	closed  chan struct{}
	close   func()
}

// inBubble runs f in a bubble with a network.
func inBubble(t *testing.T, f func(t *testing.T, w *network)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) { f(t, &network{at: map[string]*port{}}) })
}

func (w *network) listen() *port {
	w.mu.Lock()
	defer w.mu.Unlock()
	p := &port{address: fmt.Sprintf("node%d:8433", len(w.at)), conns: make(chan net.Conn), closed: make(chan struct{})}
	p.close = sync.OnceFunc(func() { close(p.closed) })
	w.at[p.address] = p
	return p
}

// dial connects to the node at an address. Other addresses refuse the connection.
func (w *network) dial(ctx context.Context, network, address string) (net.Conn, error) {
	w.mu.Lock()
	p := w.at[address]
	w.mu.Unlock()
	if p == nil {
		return nil, &net.OpError{Op: "dial", Net: network, Err: syscall.ECONNREFUSED}
	}
	here, there := net.Pipe()
	select {
	case p.conns <- there:
		return here, nil
	case <-p.closed:
		return nil, &net.OpError{Op: "dial", Net: network, Err: syscall.ECONNREFUSED}
	case <-ctx.Done():
		return nil, &net.OpError{Op: "dial", Net: network, Err: ctx.Err()}
	}
}

// Accept implements net.Listener.
func (p *port) Accept() (net.Conn, error) {
	select {
	case c := <-p.conns:
		return c, nil
	case <-p.closed:
		return nil, net.ErrClosed
	}
}

// Close implements net.Listener.
func (p *port) Close() error { p.close(); return nil }

// Addr implements net.Listener.
func (p *port) Addr() net.Addr { return p }

// Network implements net.Addr.
func (p *port) Network() string { return "tcp" }

// String implements net.Addr.
func (p *port) String() string { return p.address }

// connKey is the key of the connection in the context of a request in the network.
type connKey struct{}

// server returns a server on the network, or on loopback if w is nil.
func (w *network) server(h http.Handler) *httptest.Server {
	if w == nil {
		return httptest.NewServer(h)
	}
	s := &httptest.Server{Listener: w.listen(), Config: &http.Server{Handler: h}}
	s.Config.ConnContext = func(ctx context.Context, c net.Conn) context.Context { return context.WithValue(ctx, connKey{}, c) }
	s.Start()
	return s
}

// client returns a client on the network, or on loopback if w is nil.
func (w *network) client(t *testing.T, o client.Options) *client.Client {
	t.Helper()
	c, err := client.New(o)
	if w != nil {
		c, err = client.NewOver(o, w.dial)
	}
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(c.Close)
	return c
}

// scripted keeps the client's probes and its reads of positions from a script, which is about the calls themselves.
func scripted(script http.HandlerFunc) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("Prefer") != "" || strings.HasSuffix(r.URL.Path, "/tidal-position") {
			problem(w, api.CodeForbidden)
			return
		}
		script(w, r)
	}
}
