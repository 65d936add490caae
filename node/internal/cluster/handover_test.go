package cluster_test

import (
	"slices"
	"strings"
	"testing"
	"time"

	"tidal/node/api"
	"tidal/node/internal/format/wire"
)

func operator() api.Principal { return api.Principal{Name: "ann", Role: api.RoleAdmin} }

// hand orders a hand-over, and retries while the target is behind.
func (b *harness) hand(at, table string, o api.HandOver, want api.Code) api.Table {
	b.Helper()
	t, err := b.at(at).admin.HandTable(b.Context(), table, o, operator())
	for range 50 {
		if want == api.CodeNotReady || api.CodeOf(err) != api.CodeNotReady {
			break
		}
		<-time.After(20 * time.Millisecond)
		t, err = b.at(at).admin.HandTable(b.Context(), table, o, operator())
	}
	if api.CodeOf(err) != want || (want == "" && err != nil) {
		b.Fatalf("asked at %s for %+v: %v, want %q", at, o, err, want)
	}
	return t
}

// ownerOf returns a table's owner if all nodes agree on it, or "".
func (b *harness) ownerOf(table string) string {
	owner := ""
	for _, id := range b.ids {
		r, _ := b.at(id).cluster.Peers.Find(table)
		if r.Owner == "" || (owner != "" && owner != r.Owner) {
			return ""
		}
		owner = r.Owner
	}
	return owner
}

// atHome waits until a table is at its place, and returns that.
func (b *harness) atHome(table string) string {
	b.Helper()
	b.within(15*time.Second, table+" is at its place", func() bool {
		t, err := b.at("a").admin.Table(b.Context(), table)
		return err == nil && t.Owner == t.Place && b.ownerOf(table) == t.Owner
	})
	return b.ownerOf(table)
}

// An order through any node pins a table for its TTL. The table then returns to its place.
func TestHandOverPinsTableForItsTTL(t *testing.T) {
	inBubble(t, func(b *harness) {
		b.up()
		b.create(3)
		home := b.atHome("t0")
		for _, asked := range b.ids {
			to := b.others(b.ownerOf("t0"))[0]
			got := b.hand(asked, "t0", api.HandOver{To: to, TTL: "30s", By: "ann"}, "")
			if got.Owner != to {
				t.Errorf("asked at %s for %s: owned by %s", asked, to, got.Owner)
			}
			b.within(time.Second, "all know", func() bool { return b.ownerOf("t0") == to })
			b.write("t0", "k")
		}
		to := b.others(home)[1]
		b.hand("a", "t0", api.HandOver{To: to, TTL: "30s", By: "ann"}, "")
		b.hand("b", "t0", api.HandOver{To: to, TTL: "30s", By: "ann"}, "") // it is there: that is fine
		b.within(time.Second, "all know", func() bool { return b.ownerOf("t0") == to })
		b.never(28*time.Second, "it goes", func() bool { return b.ownerOf("t0") != to })
		b.within(15*time.Second, "it goes home", func() bool { return b.ownerOf("t0") == home })
		if !b.at(to).tells(0, "handed over by ann") {
			t.Error("the new owner does not report the pin")
		}
	})
}

// This test is the control: without a pin, the new owner returns the table immediately.
func TestUnpinnedTableReturnsAtOnce(t *testing.T) {
	inBubble(t, func(b *harness) {
		b.up()
		b.create(3)
		home := b.atHome("t0")
		to := b.others(home)[0]
		before, _ := b.at(home).cluster.Peers.Find("t0")
		b.check(b.at(home).tables.HandOver(b.Context(), before.Table, to))
		b.within(5*time.Second, "it was away and is back", func() bool {
			now, _ := b.at(home).cluster.Peers.Find("t0")
			return now.Owner == home && now.Term > before.Term+1
		})
	})
}

// This test goes to another node, and not to one that drains.
func TestHandOverToAnyAvoidsDrainingNode(t *testing.T) {
	inBubble(t, func(b *harness) {
		b.up()
		b.create(3)
		home := b.atHome("t0")
		drained := b.others(home)[0]
		b.check(b.at(drained).cluster.Drain.Acquire(api.NodeOrder{By: "ann"}, time.Minute))
		b.within(3*time.Second, "all see the drain", func() bool {
			l, _ := b.at(home).cluster.View().Lease(drained)
			m, _ := b.at(drained).cluster.View().Lease(drained)
			return l.Draining && m.Draining
		})
		if got := b.hand(drained, "t0", api.HandOver{TTL: "30s"}, ""); got.Owner == home || got.Owner == drained {
			t.Errorf("owned by %s", got.Owner)
		}
		b.hand("a", "t0", api.HandOver{To: drained}, api.CodeConflict)
	})
}

func TestDrainOverridesPin(t *testing.T) {
	inBubble(t, func(b *harness) {
		b.up()
		b.create(3)
		to := b.others(b.atHome("t0"))[0]
		b.hand("a", "t0", api.HandOver{To: to, TTL: "1h"}, "")
		b.check(b.at(to).cluster.Drain.Acquire(api.NodeOrder{By: "ann"}, 20*time.Second))
		b.within(3*time.Second, "it owns nothing", func() bool { return b.at(to).cluster.Placement.Owned() == 0 })
	})
}

// An invalid order is refused with its reason and has no effect.
func TestInvalidHandOverIsRefusedWithoutEffect(t *testing.T) {
	inBubbleOf(t, []string{"a", "b", "c", "d"}, func(b *harness) {
		b.up()
		b.create(1)
		home := b.atHome("t0")
		table, err := b.at("a").admin.Table(b.Context(), "t0")
		b.check(err)
		holder, stranger := "", ""
		for _, id := range b.others(home) {
			if strings.Contains(holdersOf(table), id) {
				holder = id
			} else {
				stranger = id
			}
		}
		who, other := b.at(home).who.Incarnation, b.at(holder).who.Incarnation
		id, wrong := table.ID, table.ID+1
		for _, asked := range b.ids {
			b.hand(asked, "t9", api.HandOver{}, api.CodeTableNotFound)
			b.hand(asked, "t0", api.HandOver{To: "x"}, api.CodeNodeNotFound)
			b.hand(asked, "t0", api.HandOver{To: stranger}, api.CodeConflict)
			b.hand(asked, "t0", api.HandOver{To: holder, TTL: "soon"}, api.CodeBadRequest)
			b.hand(asked, "t0", api.HandOver{To: holder, ID: &wrong}, api.CodePreconditionFailed)
			b.hand(asked, "t0", api.HandOver{To: holder, Owner: &other}, api.CodePreconditionFailed)
		}
		_, err = b.at(holder).admin.HandTable(b.Context(), "t0", api.HandOver{To: holder}, api.Principal{Name: "app", Role: api.RoleWriter})
		if api.CodeOf(err) != api.CodeForbidden {
			t.Errorf("a writer: %v", err)
		}
		b.block(func(_, to string, m wire.Method) bool { return to == holder && m == wire.MethodHandOver })
		b.hand(home, "t0", api.HandOver{To: holder}, api.CodeNotReady)
		b.block(nil)
		b.never(time.Second, "it moved", func() bool { return b.ownerOf("t0") != home })
		b.hand("a", "t0", api.HandOver{To: holder, ID: &id, Owner: &who}, "")
	})
}

// Every node refuses a hand-over to a quarantined replica with that reason,
// instead of reporting lag.
func TestHandOverToQuarantinedReplicaIsRefused(t *testing.T) {
	inBubble(t, func(b *harness) {
		b.up()
		b.create(1)
		quarantined := b.others(b.atHome("t0"))[0]
		table, err := b.at("a").admin.Table(b.Context(), "t0")
		b.check(err)
		info, _ := b.at("a").cluster.View().Table(table.ID)
		replica, _ := info.Replica(quarantined)
		b.check(b.at(quarantined).tables.Quarantine(b.Context(), table.ID, replica.ID))
		b.within(time.Second, "all know", func() bool {
			return !slices.ContainsFunc(b.ids, func(id string) bool { return !b.at(id).cluster.Peers.IsQuarantined(table.ID, quarantined) })
		})
		for _, asked := range b.ids {
			_, err := b.at(asked).admin.HandTable(b.Context(), "t0", api.HandOver{To: quarantined}, operator())
			if api.CodeOf(err) != api.CodeConflict || !strings.Contains(err.Error(), "is fenced") {
				t.Errorf("asked at %s: %v", asked, err)
			}
		}
	})
}

func holdersOf(t api.Table) string {
	s := ""
	for _, r := range t.Replicas {
		s += r.Node
	}
	return s
}

// TestSluggishNodeGetsNoTables: a drain passes a sluggish node over, and tables return to a node 10 s after it has recovered.
func TestSluggishNodeGetsNoTables(t *testing.T) {
	inBubble(t, func(b *harness) {
		b.up()
		b.create(6)
		owned := func(id string) int { return b.at(id).cluster.Placement.Owned() }
		b.within(15*time.Second, "two tables on each node", func() bool { return owned("a") == 2 && owned("b") == 2 && owned("c") == 2 })
		b.nodes["b"].sluggish.Store(true)
		<-time.After(time.Second)
		if err := b.at("c").cluster.Drain.Acquire(api.NodeOrder{By: "ann"}, 10*time.Second); err != nil {
			b.Fatal(err)
		}
		b.never(5*time.Second, "b is given a table", func() bool { return owned("b") > 2 })
		if owned("c") > 0 {
			t.Fatal("c has not drained")
		}
		b.nodes["c"].sluggish.Store(true)
		<-time.After(10 * time.Second)
		b.nodes["c"].sluggish.Store(false)
		b.never(9*time.Second, "c is given a table", func() bool { return owned("c") > 0 })
		b.within(5*time.Second, "c owns two tables again", func() bool { return owned("c") == 2 })
	})
}
