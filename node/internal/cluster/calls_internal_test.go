package cluster

import (
	"testing"

	"tidal/node/internal/format/wire"
	"tidal/node/internal/raft/liveness"
)

// nopListener is a listener that does nothing.
type nopListener struct{}

func (nopListener) Alive(string, uint64) {}
func (nopListener) Dead(string)          {}

// The route to an unreachable node leads through a peer that reaches it.
func TestUnreachableNodeIsCalledThroughPeer(t *testing.T) {
	w := newMetaFixture(t)
	c := idleCluster(w.state.View())
	c.o.Node = "a"
	p := liveness.New(liveness.Options{Listener: nopListener{}})
	c.Peers.detector = p
	p.Hello(inc("b", 1))
	p.Hello(inc("c", 1))
	p.Heartbeat(inc("b", 1), &wire.Heartbeat{Hears: []string{"a", "c"}})
	ways := func(when, want string) {
		t.Helper()
		if to, over := c.Peers.Detour("c"), c.Peers.Detour(""); to != want || over != want {
			t.Errorf("%s: to c over %q, to any over %q, want %q", when, to, over, want)
		}
	}
	ways("all are heard", "")
	p.Refused(inc("c", 1))
	ways("c is not", "b")
	p.Heartbeat(inc("b", 1), &wire.Heartbeat{Hears: []string{"a"}})
	ways("nobody hears c", "")
}
