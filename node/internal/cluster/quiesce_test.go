package cluster_test

import (
	"fmt"
	"testing"
	"time"
)

// idle makes six tables, two for each node, and waits until they are quiet.
func (b *harness) idle() {
	b.Helper()
	b.up()
	b.create(6)
	b.within(15*time.Second, "two tables on each node", func() bool { return b.at("c").cluster.Placement.Owned() == 2 })
	b.quiet(b.ids...)
}

// quiet waits until every group on some nodes but the meta group is quiet.
func (b *harness) quiet(ids ...string) {
	b.Helper()
	b.within(time.Minute, "all groups are quiet", func() bool {
		for _, id := range ids {
			if b.at(id).host.Awake() > 1 {
				return false
			}
		}
		return true
	})
}

func (b *harness) owned(by string) int { return b.at(by).cluster.Placement.Owned() }

// Idle tables quiesce, and lease renewals and heartbeats do not wake them.
func TestIdleTablesStayQuiesced(t *testing.T) {
	inBubble(t, func(b *harness) {
		b.idle()
		b.never(time.Minute, "a group wakes", func() bool {
			return b.at("a").host.Awake()+b.at("b").host.Awake()+b.at("c").host.Awake() > 3
		})
	})
}

// A silent node loses its quiesced tables, even if its connections stay open.
func TestSilentNodeLosesQuiescedTables(t *testing.T) {
	inBubble(t, func(b *harness) {
		b.idle()
		b.isolate("b")
		took := b.within(10*time.Second, "a and c own all tables", func() bool { return b.owned("a")+b.owned("c") == 6 })
		t.Logf("after %v", took)
		b.quiet("a", "c")
	})
}

// A node loses its leaderships even if it restarts before peers detect a failure.
func TestQuickRestartEndsLeaderships(t *testing.T) {
	inBubble(t, func(b *harness) {
		b.idle()
		b.nodes["b"].kill()
		b.start("b")
		took := b.within(10*time.Second, "all tables are owned", func() bool {
			return b.owned("a")+b.owned("b")+b.owned("c") == 6
		})
		t.Logf("after %v", took)
		b.quiet(b.ids...)
		b.within(10*time.Second, "b is ready", func() bool { return len(b.at("b").reasons()) == 0 })
	})
}

// Expiring a dedup cache takes one entry per table, and the tables quiesce again.
func TestDedupExpiryTakesOneEntryPerTable(t *testing.T) {
	inBubble(t, func(b *harness) {
		b.idle()
		remembered := func() (bytes int64, applied uint64) {
			for _, id := range b.ids {
				bytes += b.at(id).tables.Remembered(false)
				for _, l := range b.at(id).tables.All() {
					applied += l.Applied
				}
			}
			return bytes, applied
		}
		for i := range 6 {
			b.put(fmt.Sprint("t", i), "row")
		}
		b.quiet(b.ids...)
		bytes, wrote := remembered()
		if bytes == 0 {
			b.Fatal("nothing is remembered")
		}
		b.within(time.Minute, "all is forgotten", func() bool { bytes, _ := remembered(); return bytes == 0 })
		b.quiet(b.ids...)
		b.never(time.Minute, "there are more entries than one for each table", func() bool {
			_, applied := remembered()
			return applied != wrote+6*3 || b.at("a").host.Awake()+b.at("b").host.Awake()+b.at("c").host.Awake() > 3
		})
	})
}
