package cluster

import (
	"testing"

	"tidal/node/api"
	"tidal/node/internal/format/wire"
	"tidal/node/internal/placement/owner"
)

// A new incarnation's hello voids the node's earlier ownership.
func TestNewIncarnationVoidsEarlierOwnership(t *testing.T) {
	w := newMetaFixture(t)
	w.do(wire.MetaCommand{Kind: wire.MetaCreateTable, Name: "t", Nodes: []string{"b", "c"}})
	c := idleCluster(w.state.View())
	c.o.Tables = stuck{}
	routedTo := func() string { r, _ := c.Peers.Find("t"); return r.Owner }
	c.Heartbeat(inc("b", 1), &wire.Heartbeat{Full: true, Owned: []wire.Owned{{Table: 2, Term: 5, Frontier: 9}}})
	c.Up(wire.Hello{Incarnation: inc("b", 1)})
	if routedTo() != "b" {
		t.Fatalf("the owner is %q", routedTo())
	}
	change := c.Changed()
	c.Up(wire.Hello{Incarnation: inc("b", 2)})
	if routedTo() != "" {
		t.Errorf("after a new incarnation of b the owner is %q", routedTo())
	}
	select {
	case <-change:
	default:
		t.Error("no waiter was woken")
	}
}

// A write carries the highest position known from the local replica or the owner's
// heartbeat. The table needs it to detect retries that come too late.
func TestWriteCarriesHighestKnownPosition(t *testing.T) {
	w := newMetaFixture(t)
	w.do(wire.MetaCommand{Kind: wire.MetaCreateTable, Name: "t", Nodes: []string{"a", "b", "c"}})
	c := idleCluster(w.state.View())
	table, _ := c.Metadata.TableID(t.Context(), "t")
	here := &fakeTables{}
	c.o.Tables = here
	c.directory.Heartbeat(inc("b", 1), &wire.Heartbeat{Full: true, Owned: []wire.Owned{{Table: table, Term: 2, Frontier: 70}}})
	for _, tt := range []struct {
		open            bool
		commit, applied uint64
		want            uint64
	}{{false, 0, 0, 70}, {true, 5, 5, 70}, {true, 90, 80, 90}} {
		here.open, here.replica = tt.open, owner.Local{ID: table, Commit: tt.commit, Applied: tt.applied}
		if r, ok := c.Peers.Find("t"); !ok || r.Born != (api.Position{Table: table, Index: tt.want}) {
			t.Errorf("%+v: born %+v", tt, r.Born)
		}
	}
}
