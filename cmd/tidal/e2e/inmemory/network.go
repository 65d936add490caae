package inmemory

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net"
	"net/netip"
	"os"
	"sync"
	"syscall"
	"time"
)

// Network connects dialers and listeners in memory: a goroutine that waits for a socket would stop virtual time.
type Network struct {
	mu        sync.Mutex
	listeners map[string]*listener // by address
	ports     uint16               // of the dialers
}

type listener struct {
	address string
	conns   chan net.Conn
	closed  chan struct{}
	once    sync.Once
}

// NewNetwork returns a network without listeners.
func NewNetwork() *Network { return &Network{listeners: map[string]*listener{}} }

// Listen takes an address over.
func (n *Network) Listen(address string) net.Listener {
	n.mu.Lock()
	defer n.mu.Unlock()
	l := &listener{address: address, conns: make(chan net.Conn), closed: make(chan struct{})}
	n.listeners[address] = l
	return l
}

// DialFrom returns the dialer of the machine with an IP address.
func (n *Network) DialFrom(host string) func(context.Context, string, string) (net.Conn, error) {
	return func(ctx context.Context, _, address string) (net.Conn, error) {
		n.mu.Lock()
		l := n.listeners[address]
		n.ports++
		from := net.TCPAddrFromAddrPort(netip.AddrPortFrom(netip.MustParseAddr(host), n.ports))
		n.mu.Unlock()
		refused := &net.OpError{Op: "dial", Net: "tcp", Err: syscall.ECONNREFUSED}
		if l == nil {
			return nil, refused
		}
		there, back := newStream(), newStream()
		select {
		case l.conns <- &conn{in: there, out: back, local: l.Addr(), remote: from}:
			return &conn{in: back, out: there, local: from, remote: l.Addr()}, nil
		case <-l.closed:
			return nil, refused
		case <-ctx.Done():
			return nil, &net.OpError{Op: "dial", Net: "tcp", Err: ctx.Err()}
		}
	}
}

func (l *listener) Accept() (net.Conn, error) {
	select {
	case c := <-l.conns:
		return c, nil
	case <-l.closed:
		return nil, net.ErrClosed
	}
}

func (l *listener) Close() error {
	l.once.Do(func() { close(l.closed) })
	return nil
}

func (l *listener) Addr() net.Addr {
	return net.TCPAddrFromAddrPort(netip.MustParseAddrPort(l.address))
}

// stream is one direction of a connection. A write never blocks.
type stream struct {
	mu       sync.Mutex
	data     bytes.Buffer
	end      error     // that follows the data
	deadline time.Time // of reads
	changed  chan struct{}
}

func newStream() *stream { return &stream{changed: make(chan struct{})} }

func (s *stream) change(f func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	f()
	close(s.changed)
	s.changed = make(chan struct{})
}

// awaitChange releases the lock until the stream changes or its deadline passes.
func (s *stream) awaitChange() {
	var late <-chan time.Time
	if !s.deadline.IsZero() {
		late = time.After(time.Until(s.deadline))
	}
	changed := s.changed
	s.mu.Unlock()
	defer s.mu.Lock()
	select {
	case <-changed:
	case <-late:
	}
}

type conn struct {
	in, out       *stream
	local, remote net.Addr
}

func (c *conn) Read(p []byte) (int, error) {
	s := c.in
	s.mu.Lock()
	defer s.mu.Unlock()
	for {
		switch {
		case !s.deadline.IsZero() && !time.Now().Before(s.deadline):
			return 0, os.ErrDeadlineExceeded
		case s.data.Len() > 0:
			return s.data.Read(p)
		case s.end != nil:
			return 0, s.end
		}
		s.awaitChange()
	}
}

// Write loses what the other side will not read, as the first write to a closed socket does.
func (c *conn) Write(p []byte) (n int, err error) {
	c.out.change(func() {
		switch {
		case c.out.end == nil:
			n, err = c.out.data.Write(p)
		case errors.Is(c.out.end, io.EOF):
			err = net.ErrClosed
		default:
			n = len(p)
		}
	})
	return n, err
}

func (c *conn) Close() error {
	c.in.change(func() {
		c.in.data.Reset()
		c.in.end = net.ErrClosed
	})
	c.out.change(func() { c.out.end = io.EOF })
	return nil
}

func (c *conn) SetReadDeadline(t time.Time) error {
	c.in.change(func() { c.in.deadline = t })
	return nil
}

func (c *conn) SetDeadline(t time.Time) error  { return c.SetReadDeadline(t) }
func (*conn) SetWriteDeadline(time.Time) error { return nil }
func (c *conn) LocalAddr() net.Addr            { return c.local }
func (c *conn) RemoteAddr() net.Addr           { return c.remote }
