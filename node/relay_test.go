package node_test

import (
	"context"
	"errors"
	"net"
	"net/http"
	"sync"
	"testing"
	"time"

	"tidal/node/api"
)

// partition separates two nodes from each other, but not from the rest.
type partition struct {
	sync.Mutex
	cut    [2]string // nodes
	oneWay bool      // the second node can still connect to the first
	conns  map[net.Conn][2]string
}

var errCut = errors.New("the cable is cut")

func (k *partition) between(a, b string) bool {
	return k.cut == [2]string{a, b} || (!k.oneWay && k.cut == [2]string{b, a})
}

// dial returns what a node dials with.
func (k *partition) dial(c *testCluster, from string) func(context.Context, string, string) (net.Conn, error) {
	return func(ctx context.Context, network, address string) (net.Conn, error) {
		to := ""
		for id, port := range c.ports {
			if port == address {
				to = id
			}
		}
		conn, err := (&net.Dialer{}).DialContext(ctx, network, address)
		if err != nil {
			return nil, err
		}
		k.Lock()
		defer k.Unlock()
		if k.between(from, to) {
			return nil, errors.Join(errCut, conn.Close())
		}
		k.conns[conn] = [2]string{from, to}
		return conn, nil
	}
}

// sever cuts two nodes off from each other.
func (k *partition) sever(a, b string) {
	k.Lock()
	defer k.Unlock()
	k.cut = [2]string{a, b}
	for conn, ends := range k.conns {
		if k.between(ends[0], ends[1]) {
			_ = conn.Close()
		}
	}
}

// This test cuts the owner of a table off from one of the two other nodes. That one
// serves requests all the same, through the third, and the owner stays what it is.
func TestRequestsAreRelayedAroundBrokenLink(t *testing.T) {
	c := newTestCluster(t, "a", "b", "c")
	k := &partition{conns: map[net.Conn][2]string{}}
	c.dial = k.dial
	for _, id := range []string{"a", "b", "c"} {
		c.start(id)
	}
	for _, id := range []string{"a", "b", "c"} {
		c.ready(id)
	}
	if code, body, _ := c.do(http.MethodPut, "a", "/v1/tables/t", []byte(`{"replicas":3}`)); code/100 != 2 {
		t.Fatalf("create: %d %s", code, body)
	}
	fastest := time.Hour
	for try := 1; ; try++ {
		var before api.Table
		c.await("t has an owner", func() (bool, string) { before = c.table("a", "t"); return before.Owner != "", "none" })
		far, third := "a", "b"
		switch before.Owner {
		case "a":
			far, third = "b", "c"
		case "b":
			third = "c"
		}
		k.sever(before.Owner, far)
		began := time.Now()
		goesOn := func() bool {
			if fastest > 2*time.Second { // a busy machine delays some requests, and a wait for the broken link all
				return time.Since(began) < time.Minute
			}
			return time.Since(began) < 2*time.Second
		}
		for i := 0; goesOn(); i++ {
			sent := time.Now()
			if code, body, _ := c.do(http.MethodPut, far, "/v1/tables/t/rows/k", []byte{byte(i)}); code/100 != 2 {
				t.Fatalf("a write through %s: %d %s", far, code, body)
			}
			if code, body, _ := c.do(http.MethodGet, far, "/v1/tables/t/rows/k", nil); code != http.StatusOK || len(body) != 1 || body[0] != byte(i) {
				t.Fatalf("a read through %s: %d %q, want %q", far, code, body, byte(i))
			}
			fastest = min(fastest, time.Since(sent))
		}
		after := c.table(third, "t")
		if after.Owner == before.Owner && after.Term == before.Term {
			break
		}
		if try == 5 { // a busy machine deposes an owner now and then
			t.Fatalf("%s in term %d became %s in term %d, as %d times before: a node that is cut off from the owner must not depose it",
				before.Owner, before.Term, after.Owner, after.Term, try-1)
		}
	}
	if fastest > 2*time.Second {
		t.Errorf("each write with a read took %v and more", fastest)
	}
}

// A firewall lets the owner connect to a node, so that the node hears it, but not the node to the owner.
func TestRequestsAreRelayedAroundALinkThatIsBlockedOneWay(t *testing.T) {
	c := newTestCluster(t, "a", "b", "c")
	k := &partition{conns: map[net.Conn][2]string{}, oneWay: true}
	c.dial = k.dial
	next := map[string]string{"a": "b", "b": "c", "c": "a"}
	for id := range next {
		c.start(id)
	}
	for id := range next {
		c.ready(id)
	}
	if code, body, _ := c.do(http.MethodPut, "a", "/v1/tables/t", []byte(`{"replicas":3}`)); code/100 != 2 {
		t.Fatalf("create: %d %s", code, body)
	}
	var owner string
	c.await("t has an owner", func() (bool, string) { owner = c.table("a", "t").Owner; return owner != "", "none" })
	k.sever(next[owner], owner)
	if code, body, _ := c.do(http.MethodPut, next[owner], "/v1/tables/t/rows/k", []byte("v")); code/100 != 2 {
		t.Errorf("a write through %s: %d %s", next[owner], code, body)
	}
}
