package peer_test

import (
	"bytes"
	"context"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"tidal/node/api"
	"tidal/node/internal/format/wire"
	"tidal/node/internal/raft/peer"
)

// knows has a node know addresses of the others besides those of SetPeers.
func knows(urls ...string) func(*peer.Options) {
	return func(o *peer.Options) { o.Known = func(string) []string { return urls } }
}

// hole accepts connections and never responds.
func (f *memNetwork) hole(t *testing.T, address string) {
	t.Helper()
	l := f.listen(address)
	t.Cleanup(func() { _ = l.Close() })
}

// TestFindsAPeerThatMoved: the address that was given is not where the peer is.
func TestFindsAPeerThatMoved(t *testing.T) {
	for _, test := range []struct {
		name string
		at   func(t *testing.T, f *memNetwork) // sets up the old address
		most time.Duration
	}{
		{"nobody", func(*testing.T, *memNetwork) {}, 100 * time.Millisecond},
		{"one who takes connections and says nothing", func(t *testing.T, f *memNetwork) { t.Helper(); f.hole(t, "old:1") }, time.Second},
		{"another node", func(t *testing.T, f *memNetwork) {
			t.Helper()
			c := newNode("c", 1, func(o *peer.Options) { o.Dial = f.dial })
			c.serve(t, f.listen("old:1"), nil)
			t.Cleanup(c.stop)
		}, 100 * time.Millisecond},
	} {
		t.Run(test.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := newMemNetwork()
				test.at(t, f)
				f.hole(t, "hole:1")
				var refused []string
				a := f.start(t, "a", 1, knows("http://hole:1", "http://nowhere:1", "http://b:1"), func(o *peer.Options) {
					o.Refused = func(h wire.Hello, _ *api.Error) { refused = append(refused, h.Incarnation.Node) }
				})
				b := f.start(t, "b", 1)
				defer a.stop()
				defer b.stop()
				a.SetPeers(map[string]string{"b": "http://old:1"})
				advance(test.most)
				if !a.SendRaft("b", nil) {
					t.Fatalf("a has not found b within %v", test.most)
				}
				if _, err := a.Call(t.Context(), "b", wire.MethodStatus, nil); err != nil {
					t.Errorf("a call: %v", err)
				}
				if len(refused) > 0 {
					t.Errorf("a reports that it refuses %v, which is valid", refused)
				}
				dials := f.countDials()
				a.SetPeers(map[string]string{"b": "http://old:1"}) // as before
				advance(time.Minute)
				if n := f.countDials() - dials; n > 0 || !a.SendRaft("b", nil) {
					t.Errorf("b was found, and %d more connections were made", n)
				}
			})
		})
	}
}

// TestNewAddressEndsAnAttempt: an attempt at the old address may last for seconds.
func TestNewAddressEndsAnAttempt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newMemNetwork()
		f.hole(t, "hole:1")
		a, b := f.start(t, "a", 1), f.start(t, "b", 1)
		defer a.stop()
		defer b.stop()
		a.SetPeers(map[string]string{"b": "http://hole:1"})
		synctest.Wait()
		called := make(chan error, 1)
		go func() {
			_, err := a.Call(t.Context(), "b", wire.MethodStatus, nil)
			called <- err
		}()
		synctest.Wait()
		begun := time.Now()
		a.SetPeers(map[string]string{"b": "http://b:1"})
		if err := <-called; err != nil || time.Since(begun) > 0 {
			t.Errorf("the call that waited took %v more: %v", time.Since(begun), err)
		}
	})
}

// DNS returns a peer's old address, which another node has taken. The
// peer is dialled at its source IP address, under its host name.
func TestPeerIsDialledAtSourceAddressDespiteStaleDNS(t *testing.T) {
	var mu sync.Mutex
	names := map[string]string{} // host:port to dial
	answer := func(name, address string) {
		mu.Lock()
		defer mu.Unlock()
		names[name] = address
	}
	failOnce := "" // address
	var marked atomic.Pointer[markedConn]
	dial := func(ctx context.Context, network, address string) (net.Conn, error) {
		mu.Lock()
		if to, known := names[address]; known {
			address = to
		}
		fails := address == failOnce
		if fails {
			failOnce = ""
		}
		mu.Unlock()
		if fails {
			return nil, &net.OpError{Op: "dial", Net: network, Err: syscall.ECONNRESET}
		}
		conn, err := (&net.Dialer{}).DialContext(ctx, network, address)
		if err != nil {
			return nil, err
		}
		return &markedConn{conn, &marked}, nil
	}
	start := func(id string) *node {
		l, err := (&net.ListenConfig{}).Listen(t.Context(), "tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		n := newNode(id, 1, func(o *peer.Options) { o.Dial = dial })
		n.address = l.Addr().String()
		n.serve(t, l, nil)
		t.Cleanup(n.stop)
		return n
	}
	a, b, c := start("a"), start("b"), start("c")
	_, port, _ := net.SplitHostPort(b.address)
	name := "b.test:" + port
	answer(name, c.address)
	a.SetPeers(map[string]string{"b": "http://" + name})
	b.SetPeers(map[string]string{"a": "http://" + a.address})
	eventually(t, "a reaches b", func() bool { return a.SendRaft("b", nil) })
	if who, _, err := a.CallAddress(t.Context(), "http://"+name, 0, nil); err != nil || who.Incarnation.Node != "c" {
		t.Errorf("a call to the name itself reaches %v, %v: want c", who.Incarnation, err)
	}
	if !strings.Contains(a.log.String(), "peer found at another address") {
		t.Errorf("the log does not say so:\n%s", a.log)
	}

	// No search runs while one of the two links is connected, so a failed dial of the other must keep the IP address.
	eventually(t, "a calls b", func() bool {
		_, err := a.Call(t.Context(), "b", wire.MethodStatus, nil)
		return err == nil
	})
	eventually(t, "a raft frame", func() bool { return a.SendRaft("b", []byte(connMark)) && marked.Load() != nil })
	mu.Lock()
	failOnce = b.address
	mu.Unlock()
	broken := marked.Load()
	_ = broken.Close()
	eventually(t, "a new raft connection", func() bool { return a.SendRaft("b", []byte(connMark)) && marked.Load() != broken })
}

const connMark = "marks a connection"

// markedConn stores itself in marked when it sends connMark.
type markedConn struct {
	net.Conn

	marked *atomic.Pointer[markedConn]
}

func (c *markedConn) Write(p []byte) (int, error) {
	if bytes.Contains(p, []byte(connMark)) {
		c.marked.Store(c)
	}
	return c.Conn.Write(p)
}

func eventually(t *testing.T, what string, f func() bool) {
	t.Helper()
	tick := time.NewTicker(5 * time.Millisecond)
	defer tick.Stop()
	late := time.After(20 * time.Second)
	for !f() {
		select {
		case <-tick.C:
		case <-late:
			t.Fatalf("%s: not within 20 s", what)
		}
	}
}
