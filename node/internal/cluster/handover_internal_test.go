package cluster

import (
	"context"
	"testing"
	"time"

	"tidal/node/api"
	"tidal/node/internal/format/wire"
	"tidal/node/internal/placement/owner"
)

// handOverTables is Tables whose hand-over calls a function.
type handOverTables struct {
	fakeTables
	handOver func() error
}

func (h *handOverTables) HandOver(context.Context, api.TableID, string) error { return h.handOver() }

// An order to hand a pinned table on ends the pin only when it has succeeded.
// Otherwise the table would go to its place meanwhile.
func TestPinEndsOnlyAfterSuccessfulHandOver(t *testing.T) {
	w := newMetaFixture(t)
	w.do(wire.MetaCommand{Kind: wire.MetaCreateTable, Name: "t", Nodes: []string{"a", "b", "c"}})
	c := idleCluster(w.state.View())
	table, _ := c.View().TableNamed("t")
	tables, pl := &handOverTables{}, c.Placement
	c.o.Tables = tables
	c.o.Net = &peers{calls: map[string]func(context.Context) error{"b": func(context.Context) error { return nil }}}
	order := &wire.HandOver{Table: table.ID, To: "a", TTL: time.Hour, By: "ann"}
	pinned := func() bool { return pl.pinned([]api.TableID{table.ID}, time.Now())[table.ID] }
	pl.pinTable(order)

	tables.handOver = func() error {
		if !pinned() || pl.PinnedBy(table.ID, "b") != "ann" {
			t.Error("during the hand-over: want pins for the owner and the target")
		}
		return owner.ErrBehind
	}
	if err := pl.transferTo(t.Context(), table, order, "b"); err == nil || !pinned() {
		t.Errorf("after a failed hand-over: error %v, pinned %t", err, pinned())
	}
	tables.handOver = func() error {
		pl.pinTable(order)
		return nil
	}
	if err := pl.transferTo(t.Context(), table, order, "b"); err != nil || !pinned() {
		t.Errorf("after an order to take the table back: error %v, pinned %t", err, pinned())
	}
	tables.handOver = func() error { return nil }
	if err := pl.transferTo(t.Context(), table, order, "b"); err != nil || pinned() {
		t.Errorf("after the hand-over: error %v, pinned %t", err, pinned())
	}
}

// ownedTables is handOverTables on the node that owns every table.
type ownedTables struct{ handOverTables }

func (*ownedTables) Local(api.TableID) (local owner.Local, open bool) {
	local.State.Owns = true
	return local, true
}

// A refused order is sent to the next owner. An order that succeeded here would leave the table at its place.
func TestOwnerRefusesToPinTableThatIsOnItsWayToItsPlace(t *testing.T) {
	w := newMetaFixture(t)
	w.do(wire.MetaCommand{Kind: wire.MetaCreateTable, Name: "t", Nodes: []string{"a", "b", "c"}})
	c := idleCluster(w.state.View())
	table, _ := c.View().TableNamed("t")
	tables, pl := &ownedTables{}, c.Placement
	c.o.Tables = tables
	order := &wire.HandOver{Table: table.ID, To: "a", TTL: time.Hour}
	var during error
	moves := 0
	tables.handOver = func() error {
		moves++
		_, during = pl.transfer(t.Context(), order)
		return owner.ErrBehind
	}
	chosen := time.Now().Add(-time.Second)
	pl.moveToPlace(t.Context(), table.ID, "b", chosen)
	if api.CodeOf(during) != api.CodeStaleOwner {
		t.Errorf("an order during the move: %v, want %s", during, api.CodeStaleOwner)
	}
	if _, err := pl.transfer(t.Context(), order); err != nil {
		t.Errorf("an order after the failed move: %v", err)
	}
	pl.moveToPlace(t.Context(), table.ID, "b", chosen)
	if moves != 1 {
		t.Errorf("%d moves, want 1: a move that was chosen before the pin must not start", moves)
	}
}
