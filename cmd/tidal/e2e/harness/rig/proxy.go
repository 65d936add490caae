package rig

import (
	"errors"
	"io"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"time"
)

// ProxyMode is a proxy's treatment of traffic.
type ProxyMode int

// The modes.
const (
	ProxyPass  ProxyMode = iota
	ProxyCut             // open connections are reset, new ones too
	ProxyBlack           // bytes are dropped silently
	ProxyDeaf            // requests pass, and a connection is reset when its answer comes
)

// Proxy forwards TCP to one node, with a delay in each direction. It keeps its address across the node's restarts.
type Proxy struct {
	ln    net.Listener
	dial  func() (net.Conn, error)
	delay time.Duration
	Lost  atomic.Int64 // answers that ProxyDeaf cut off
	wg    sync.WaitGroup
	mu    struct {
		sync.Mutex
		mode  ProxyMode
		conns map[*net.TCPConn]struct{}
	}
}

// NewProxy listens on addr and forwards to target until the test ends.
func NewProxy(t *testing.T, addr, target string, delay time.Duration) *Proxy {
	t.Helper()
	dial := func() (net.Conn, error) { return net.DialTimeout("tcp", target, 5*time.Second) }
	return newProxy(t, addr, dial, delay)
}

func newProxy(t *testing.T, addr string, dial func() (net.Conn, error), delay time.Duration) *Proxy {
	t.Helper()
	ln, err := net.Listen("tcp", addr)
	if err != nil {
		t.Fatalf("proxy: %v", err)
	}
	p := &Proxy{ln: ln, dial: dial, delay: delay}
	p.mu.conns = map[*net.TCPConn]struct{}{}
	p.wg.Go(p.accept)
	t.Cleanup(func() {
		_ = ln.Close()
		p.Set(ProxyCut)
		p.wg.Wait()
	})
	return p
}

// Addr returns the proxy's listen address.
func (p *Proxy) Addr() string { return p.ln.Addr().String() }

// Set changes the mode. Leaving proxyBlack resets the connections, since a stream with missing bytes must
// not continue.
func (p *Proxy) Set(m ProxyMode) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if m == ProxyCut || (p.mu.mode == ProxyBlack && m != ProxyBlack) {
		for c := range p.mu.conns {
			reset(c)
		}
	}
	p.mu.mode = m
}

// ResetEvery resets all open connections at an interval, until the test ends.
func (p *Proxy) ResetEvery(t *testing.T, interval time.Duration) {
	t.Helper()
	p.wg.Go(func() {
		for {
			select {
			case <-time.After(interval):
				p.Set(ProxyCut)
				p.Set(ProxyPass)
			case <-t.Context().Done():
				return
			}
		}
	})
}

func (p *Proxy) mode() ProxyMode {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.mu.mode
}

// keep registers a connection for set. It returns false if the connection must be closed.
func (p *Proxy) keep(c *net.TCPConn) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.mu.conns[c] = struct{}{}
	return p.mu.mode != ProxyCut
}

func (p *Proxy) drop(c *net.TCPConn) {
	p.mu.Lock()
	defer p.mu.Unlock()
	delete(p.mu.conns, c)
	_ = c.Close()
}

func (p *Proxy) accept() {
	for {
		c, err := p.ln.Accept()
		if err != nil {
			return
		}
		if tc, ok := c.(*net.TCPConn); ok {
			p.wg.Go(func() { p.serve(tc) })
		}
	}
}

func (p *Proxy) serve(client *net.TCPConn) {
	defer p.drop(client)
	if !p.keep(client) {
		reset(client)
		return
	}
	if p.mode() == ProxyBlack {
		_, _ = io.Copy(io.Discard, client) // until set resets it
		return
	}
	c, err := p.dial()
	if err != nil {
		reset(client) // the nearest a proxy has to a refused connection
		return
	}
	server, ok := c.(*net.TCPConn)
	if !ok {
		reset(client)
		return
	}
	defer p.drop(server)
	if !p.keep(server) {
		reset(client)
		reset(server)
		return
	}
	var both sync.WaitGroup
	both.Go(func() { p.pipe(server, client, ProxyPass) })
	both.Go(func() { p.pipe(client, server, ProxyDeaf) })
	both.Wait()
}

// chunk is a piece of a stream, or its end, with its delivery time.
type chunk struct {
	data []byte
	err  error
	due  time.Time
}

// pipe forwards one direction, except in mode cut. When src ends, it ends dst in the same way.
func (p *Proxy) pipe(dst, src *net.TCPConn, cut ProxyMode) {
	queue := make(chan chunk, 256)
	var reader sync.WaitGroup
	reader.Go(func() {
		defer close(queue)
		buf := make([]byte, 64<<10)
		for {
			n, err := src.Read(buf)
			due := time.Now().Add(p.delay)
			if n > 0 {
				queue <- chunk{data: append([]byte(nil), buf[:n]...), due: due}
			}
			if err != nil {
				queue <- chunk{err: err, due: due}
				return
			}
		}
	})
	timer := time.NewTimer(0)
	defer timer.Stop()
	broken := false
	for c := range queue {
		if d := time.Until(c.due); d > 0 {
			timer.Reset(d)
			<-timer.C
		}
		switch {
		case broken || p.mode() == ProxyBlack:
		case cut != ProxyPass && p.mode() == cut && c.err == nil:
			p.Lost.Add(1)
			broken = true
			reset(dst)
			reset(src)
		case errors.Is(c.err, io.EOF):
			_ = dst.CloseWrite()
		case c.err != nil:
			reset(dst)
		default:
			if _, err := dst.Write(c.data); err != nil {
				broken = true
				reset(src)
			}
		}
	}
	reader.Wait()
}

// reset closes with a RST, as a dead process's kernel does.
func reset(c *net.TCPConn) {
	_ = c.SetLinger(0)
	_ = c.Close()
}
