package cluster

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"tidal/node/internal/format/wire"
	"tidal/node/internal/state/meta"
)

func TestPlacesSpreadTablesAndAvoidDrainingNodes(t *testing.T) {
	w := newMetaFixture(t)
	for _, n := range []string{"a", "b", "c"} {
		w.lease(n, 1)
	}
	for i := range 6 {
		w.do(wire.MetaCommand{Kind: wire.MetaCreateTable, Name: fmt.Sprint("t", i), Nodes: []string{"a", "b", "c"}})
	}
	c := idleCluster(w.state.View())
	count := func() map[string]int {
		n := map[string]int{}
		for _, node := range c.Placement.places() {
			n[node]++
		}
		return n
	}
	if got := count(); got["a"] != 2 || got["b"] != 2 || got["c"] != 2 {
		t.Errorf("six tables lie at %v", got)
	}
	w.do(wire.MetaCommand{Kind: wire.MetaDrainLease, Incarnation: inc("b", 1), Draining: true})
	c.view.Store(w.state.View())
	if got := count(); got["a"] != 3 || got["b"] != 0 || got["c"] != 3 {
		t.Errorf("while b drains they lie at %v", got)
	}
	c.draining.Store(true) // the others do not know yet
	if got := count(); got["c"] != 6 {
		t.Errorf("while this node drains too they lie at %v", got)
	}
	w.do(wire.MetaCommand{Kind: wire.MetaExpireLease, Incarnation: inc("c", 1)})
	c.view.Store(w.state.View())
	if got := count(); len(got) != 0 {
		t.Errorf("with no node left the places are %v", got)
	}
}

func TestMovedTableRestsUnlessItsNodeDrains(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := idleCluster(&meta.View{})
		if !c.Placement.mayMove(2) {
			t.Error("a table that never moved may not move")
		}
		c.Placement.mu.moved[2] = time.Now()
		<-time.After(moveCooldown - time.Millisecond)
		if c.Placement.mayMove(2) {
			t.Error("a table that moved a moment ago may move")
		}
		if !c.Placement.mayMove(3) {
			t.Error("the move of one table blocks another")
		}
		c.draining.Store(true)
		if !c.Placement.mayMove(2) {
			t.Error("a drain waits")
		}
		c.Placement.mu.moved[4] = time.Now().Add(-drainCooldown + time.Nanosecond)
		if c.Placement.mayMove(4) {
			t.Error("a draining node hands over at once a table that has just come back")
		}
		c.draining.Store(false)
		<-time.After(time.Millisecond)
		if !c.Placement.mayMove(2) {
			t.Error("a table that has rested may not move")
		}
	})
}
