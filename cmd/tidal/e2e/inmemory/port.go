package inmemory

import (
	"context"
	"net"
	"net/http"
	"sync"
	"testing"
	"time"
)

// Port is a listener in memory. Its address is only a name: no socket is opened. gRPC's bufconn does not suit net/http,
// because a deadline there can still fire after it was cleared.
type Port struct {
	address  net.Addr
	accepted chan net.Conn
	closed   chan struct{}
	closing  sync.Once
}

// NewPort returns an open port.
func NewPort(ip string, number int) *Port {
	return &Port{address: &net.TCPAddr{IP: net.ParseIP(ip), Port: number}, accepted: make(chan net.Conn), closed: make(chan struct{})}
}

// URL returns the endpoint of a plaintext server on the port.
func (p *Port) URL() string { return "http://" + p.address.String() }

// Dial connects to the port, whatever the address.
func (p *Port) Dial(ctx context.Context, _, _ string) (net.Conn, error) {
	near, far := net.Pipe()
	select {
	case p.accepted <- far:
		return near, nil
	case <-p.closed:
		return nil, &net.OpError{Op: "dial", Net: "pipe", Err: net.ErrClosed}
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// Accept waits for a call of Dial.
func (p *Port) Accept() (net.Conn, error) {
	select {
	case conn := <-p.accepted:
		return conn, nil
	case <-p.closed:
		return nil, net.ErrClosed
	}
}

// Close refuses further connections.
func (p *Port) Close() error {
	p.closing.Do(func() { close(p.closed) })
	return nil
}

// Addr returns the name of the port.
func (p *Port) Addr() net.Addr { return p.address }

// Serve serves HTTP on a new port until the test ends.
func Serve(t *testing.T, handler http.Handler) *Port {
	t.Helper()
	port := NewPort("127.0.0.1", 1)
	server := &http.Server{Handler: handler, ReadHeaderTimeout: time.Minute}
	var serving sync.WaitGroup
	serving.Go(func() { _ = server.Serve(port) })
	t.Cleanup(func() {
		_ = server.Close()
		serving.Wait()
	})
	return port
}
