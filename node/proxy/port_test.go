//go:build unix

package proxy_test

import (
	"context"
	"net"
	"sync"
)

// port is a listener in memory. Its address is only a name: no socket is opened. gRPC's bufconn does not suit net/http,
// because a deadline there can still fire after it was cleared.
type port struct {
	address  net.Addr
	accepted chan net.Conn
	closed   chan struct{}
	closing  sync.Once
}

func newPort(ip string, number int) *port {
	return &port{address: &net.TCPAddr{IP: net.ParseIP(ip), Port: number}, accepted: make(chan net.Conn), closed: make(chan struct{})}
}

func (p *port) url() string { return "http://" + p.address.String() }

func (p *port) dial(ctx context.Context, _, _ string) (net.Conn, error) {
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

func (p *port) Accept() (net.Conn, error) {
	select {
	case conn := <-p.accepted:
		return conn, nil
	case <-p.closed:
		return nil, net.ErrClosed
	}
}

func (p *port) Close() error {
	p.closing.Do(func() { close(p.closed) })
	return nil
}

func (p *port) Addr() net.Addr { return p.address }
