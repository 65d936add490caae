package socket_test

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"os"
	"strings"
	"testing"
	"time"

	"tidal/node/internal/sys/socket"
)

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// pair returns the two ends of a connection with small buffers.
func pair(t *testing.T) (near, far *net.TCPConn) {
	t.Helper()
	l, err := net.ListenTCP("tcp", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)})
	check(t, err)
	defer l.Close()
	near, err = net.DialTCP("tcp", nil, l.Addr().(*net.TCPAddr))
	check(t, err)
	far, err = l.AcceptTCP()
	check(t, err)
	t.Cleanup(func() { _, _ = near.Close(), far.Close() })
	check(t, near.SetWriteBuffer(8<<10))
	return near, far
}

// TestTransfersEverything uses buffers of random sizes, on both sides of the limit for direct calls.
func TestTransfersEverything(t *testing.T) {
	near, far := pair(t)
	from, to := socket.Direct(near), socket.Direct(far)
	sent := make([]byte, 2<<20)
	_, _ = rand.NewChaCha8([32]byte{}).Read(sent)
	go func() {
		defer from.Close()
		sizes := rand.New(rand.NewPCG(1, 1))
		for rest := sent; len(rest) > 0; {
			size := min(len(rest), sizes.IntN(80<<10))
			if n, err := from.Write(rest[:size]); n != size || err != nil {
				t.Errorf("wrote %d of %d bytes: %v", n, size, err)
				return
			}
			rest = rest[size:]
		}
	}()
	var got []byte
	sizes, buf := rand.New(rand.NewPCG(2, 2)), make([]byte, 80<<10)
	for {
		n, err := to.Read(buf[:sizes.IntN(len(buf))])
		got = append(got, buf[:n]...)
		if errors.Is(err, io.EOF) {
			break
		}
		check(t, err)
	}
	if !bytes.Equal(got, sent) {
		t.Errorf("the %d bytes received differ from the %d sent", len(got), len(sent))
	}
}

// TestErrorsAreThoseOfNet provokes each failure on a plain and on a direct connection.
func TestErrorsAreThoseOfNet(t *testing.T) {
	buf := make([]byte, 32<<10)
	read := func(c net.Conn) error { _, err := c.Read(buf); return err }
	write := func(c net.Conn) (err error) {
		for err == nil {
			_, err = c.Write(buf)
		}
		return err
	}
	soon := func() time.Time { return time.Now().Add(20 * time.Millisecond) }
	reset := func(far *net.TCPConn) { _, _ = far.SetLinger(0), far.Close() }
	for name, fail := range map[string]func(c net.Conn, far *net.TCPConn) error{
		"end":            func(c net.Conn, far *net.TCPConn) error { _ = far.Close(); return read(c) },
		"read deadline":  func(c net.Conn, _ *net.TCPConn) error { _ = c.SetDeadline(soon()); return read(c) },
		"write deadline": func(c net.Conn, _ *net.TCPConn) error { _ = c.SetDeadline(soon()); return write(c) },
		"read reset":     func(c net.Conn, far *net.TCPConn) error { reset(far); return read(c) },
		"write reset":    func(c net.Conn, far *net.TCPConn) error { reset(far); _ = read(c); return write(c) },
		"close":          func(c net.Conn, _ *net.TCPConn) error { go c.Close(); return read(c) },
	} {
		describe := func(wrap func(net.Conn) net.Conn) string {
			near, far := pair(t)
			addresses := strings.NewReplacer(near.LocalAddr().String(), "near", near.RemoteAddr().String(), "far")
			err := fail(wrap(near), far)
			return addresses.Replace(fmt.Sprintf("%T %v, timeout %t, closed %t", err, err, os.IsTimeout(err), errors.Is(err, net.ErrClosed)))
		}
		if got, want := describe(socket.Direct), describe(func(c net.Conn) net.Conn { return c }); got != want {
			t.Errorf("%s: got %s, want %s", name, got, want)
		}
	}
}

// This test fills the buffers of a peer that does not read. Only an error may end a write early.
func TestOnlyErrorEndsWriteEarly(t *testing.T) {
	near, far := pair(t)
	c, buf := socket.Direct(near), make([]byte, 60_000)
	check(t, c.SetDeadline(time.Now().Add(100*time.Millisecond)))
	var sent int64
	for err := error(nil); err == nil; {
		var n int
		if n, err = c.Write(buf); n < len(buf) && err == nil {
			t.Fatalf("wrote %d of %d bytes without an error", n, len(buf))
		}
		sent += int64(n)
	}
	check(t, c.Close())
	if got, err := io.Copy(io.Discard, far); got != sent || err != nil {
		t.Errorf("received %d of %d bytes: %v", got, sent, err)
	}
}

func TestDoesNotAllocate(t *testing.T) {
	near, far := pair(t)
	from, to, buf := socket.Direct(near), socket.Direct(far), make([]byte, 1)
	allocs := testing.AllocsPerRun(100, func() {
		_, _ = from.Write(buf)
		_, _ = to.Read(buf)
	})
	if allocs > 0 {
		t.Errorf("%v allocations for a write and a read", allocs)
	}
}
