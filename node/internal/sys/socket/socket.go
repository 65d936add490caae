package socket

import (
	"errors"
	"io"
	"net"
	"os"
	"sync"
	"sync/atomic"
	"syscall"
	"time"
)

// maxDirect is the largest buffer of a direct call, in bytes. The garbage collector cannot interrupt such a call.
const maxDirect = 64 << 10

// Direct returns a connection that behaves like c, and replaces it. Anything but a TCP connection is returned unchanged.
func Direct(c net.Conn) net.Conn {
	tcp, ok := c.(*net.TCPConn)
	if !ok {
		return c
	}
	raw, err := tcp.SyscallConn()
	if err != nil {
		return c
	}
	d := &conn{TCPConn: tcp, raw: raw}
	d.in.try = d.in.tryRead
	d.out.try = d.out.tryWrite
	return d
}

// CloseWrite ends the sending side of a TCP connection, also through wrappers that have an Unwrap
// method. The bytes that were written are still sent. It reports whether it has succeeded.
func CloseWrite(c net.Conn) bool {
	switch c := c.(type) {
	case interface{ Unwrap() net.Conn }:
		return CloseWrite(c.Unwrap())
	case interface{ CloseWrite() error }:
		return c.CloseWrite() == nil
	}
	return false
}

type conn struct {
	*net.TCPConn

	raw     syscall.RawConn
	in, out transfer
}

// transfer is the state of one direction. It is reused, because a closure for each call would be allocated.
type transfer struct {
	sync.Mutex

	try  func(fd uintptr) (done bool)
	rest []byte // the part of the buffer that is not transferred yet
	err  error  // of the last system call

	bytes atomic.Int64 // transferred so far; it is read without the lock
}

// Read implements net.Conn.
func (c *conn) Read(p []byte) (int, error) {
	if len(p) == 0 || len(p) > maxDirect {
		n, err := c.TCPConn.Read(p)
		c.in.bytes.Add(int64(n))
		return n, err
	}
	n, err := c.in.run("read", p, c.raw.Read)
	switch {
	case err != nil:
		return 0, c.opError("read", err)
	case n == 0:
		return 0, io.EOF
	}
	return n, nil
}

// Write implements net.Conn.
func (c *conn) Write(p []byte) (int, error) {
	if len(p) == 0 || len(p) > maxDirect {
		n, err := c.TCPConn.Write(p)
		c.out.bytes.Add(int64(n))
		return n, err
	}
	n, err := c.out.run("write", p, c.raw.Write)
	if err != nil {
		return n, c.opError("write", err)
	}
	return n, nil
}

// opError returns the error that package net would, since net/http and crypto/tls inspect it.
func (c *conn) opError(op string, err error) error {
	if raw, ok := errors.AsType[*net.OpError](err); ok {
		err = raw.Err
	}
	return &net.OpError{Op: op, Net: "tcp", Source: c.LocalAddr(), Addr: c.RemoteAddr(), Err: err}
}

// run transfers p. poll calls try whenever the socket is ready, and observes deadlines and Close.
func (t *transfer) run(op string, p []byte, poll func(try func(uintptr) bool) error) (int, error) {
	t.Lock()
	defer t.Unlock()
	t.rest = p
	err := poll(t.try)
	if err == nil {
		err = os.NewSyscallError(op, t.err)
	}
	n := len(p) - len(t.rest)
	t.rest = nil
	return n, err
}

func (t *transfer) tryRead(fd uintptr) bool {
	t.call(receive, fd)
	return !errors.Is(t.err, syscall.EAGAIN)
}

func (t *transfer) tryWrite(fd uintptr) bool {
	t.call(send, fd)
	for t.err == nil && len(t.rest) > 0 {
		t.call(send, fd)
	}
	return !errors.Is(t.err, syscall.EAGAIN)
}

// call makes a system call, and repeats it after a signal.
func (t *transfer) call(f func(fd uintptr, p []byte) (int, error), fd uintptr) {
	var n int
	for t.err = syscall.EINTR; errors.Is(t.err, syscall.EINTR); {
		n, t.err = f(fd, t.rest)
	}
	if t.err == nil {
		t.rest = t.rest[n:]
		t.bytes.Add(int64(n))
	}
}

// Counts are the bytes that a connection has carried so far.
type Counts struct {
	Received int64
	Sent     int64
}

// CountsOf returns the counts of a connection from Direct, also through wrappers that have an
// Unwrap method. The counts of any other connection are zero.
func CountsOf(c net.Conn) Counts {
	switch c := c.(type) {
	case *conn:
		return Counts{Received: c.in.bytes.Load(), Sent: c.out.bytes.Load()}
	case interface{ Unwrap() net.Conn }:
		return CountsOf(c.Unwrap())
	}
	return Counts{}
}

// Waiting describes what has happened to a connection in the listen backlog, before the server accepted it.
type Waiting struct {
	// Age is the time since the client connected.
	Age time.Duration
	// HasLeft means that the client has closed or reset the connection.
	HasLeft bool
	// Patience is the time from the client's connecting to its leaving. It is set only if HasLeft is.
	Patience time.Duration
	// FirstBytes are the first bytes that the client has sent. They are set only if HasLeft is.
	FirstBytes []byte
}
