package cluster

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"tidal/node/internal/format/wire"
	"tidal/node/internal/placement/owner"
	"tidal/node/internal/raft/rafthost"
	"tidal/node/internal/state/meta"
)

// Table ids are never reused, so the state of dropped tables must not accumulate.
func TestDroppedTableLeavesNoState(t *testing.T) {
	c := idleCluster(&meta.View{})
	c.o.Tables = &fakeTables{replica: owner.Local{ID: 9}}
	c.Replicas.reconciled.Store(&meta.View{Tables: []*wire.Table{{ID: 9, Name: "t"}}})
	c.Replicas.expect(9)
	c.Replicas.updateLatches()
	c.Placement.mu.moved[9] = time.Now()
	if err := c.Replicas.reconcile(t.Context(), c.View()); err != nil {
		t.Fatal(err)
	}
	if len(c.Replicas.mu.latches)+len(c.Replicas.mu.behind)+len(c.Placement.mu.moved) != 0 {
		t.Errorf("still kept: %v, %v, %v", c.Replicas.mu.latches, c.Replicas.mu.behind, c.Placement.mu.moved)
	}
}

func TestTableIsOpenedLaterIfHostIsBusy(t *testing.T) {
	w := newMetaFixture(t)
	w.do(wire.MetaCommand{Kind: wire.MetaCreateTable, Name: "t", Nodes: []string{"a", "b", "c"}})
	c := idleCluster(w.state.View())
	errOther := errors.New("the disk holds another replica")
	for err, want := range map[error]error{rafthost.ErrBusy: nil, errOther: errOther} {
		c.o.Tables = stuck{fmt.Errorf("table t: %w", err)}
		if got := c.Replicas.reconcile(t.Context(), c.View()); !errors.Is(got, want) || (got == nil) != (want == nil) {
			t.Errorf("opening failed with %v, and the node with %v", err, got)
		}
	}
}
