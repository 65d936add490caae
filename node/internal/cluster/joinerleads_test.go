package cluster_test

import (
	"slices"
	"testing"
	"time"

	"tidal/cmd/tidal/e2e/tier"
	"tidal/node/api"
)

// A follower is caught up once it has applied what its leader has announced. A joiner that wins an election before that
// hears no leader any more, and an idle cluster has no write that would help. This test forces that order with a joiner
// that ignores all announcements.
func TestJoinerThatWinsElectionsBecomesReadyInIdleCluster(t *testing.T) {
	tier.SkipWithoutFaults(t)
	inBubble(t, func(b *harness) {
		b.up()
		b.create(1)
		b.put("t0", "early")

		joiner := b.joiner("d", "http://b")
		joiner.start()
		b.leased("d")
		b.setVoters("a", "b", "d")
		_, err := b.at("a").admin.MoveReplica(b.Context(), "t0", "c", "d")
		b.check(err)
		b.within(20*time.Second, "the replica is on d", func() bool { return b.where("t0") == "a, b, d" })

		b.goes("d")
		joiner.noFrontier = true
		b.within(20*time.Second, "another node owns the table", func() bool { return b.owned("a")+b.owned("b") == 1 })
		joiner.start()

		waitsFor := func(code string) bool {
			return slices.ContainsFunc(joiner.run.reasons(), func(reason api.Reason) bool { return reason.Code == code })
		}

		// The waits without an election are the controls: nothing else makes the joiner ready.
		b.never(5*time.Second, "d has the metadata without leading it", func() bool { return !waitsFor("meta-behind") })
		b.lead("d")
		b.within(5*time.Second, "d has the metadata", func() bool { return !waitsFor("meta-behind") })
		b.leased("d")

		b.within(5*time.Second, "d knows the table's leader", func() bool { return waitsFor("table-behind") })
		b.never(5*time.Second, "d has the table without leading it", func() bool { return !waitsFor("table-behind") })
		b.electInTable("t0", "d")
		b.within(5*time.Second, "d is ready", func() bool { return len(joiner.run.reasons()) == 0 })

		if !joiner.run.has("t0", "early") {
			b.Error("d is ready, and lacks a row")
		}
	})
}

// electInTable makes a node a table's leader, even if the placement would not choose it.
func (b *harness) electInTable(table, winner string) {
	b.Helper()
	described, _ := b.at(winner).cluster.View().TableNamed(table)
	replica, _ := b.at(winner).holdsReplica(table)

	b.within(20*time.Second, "the election of "+winner, func() bool {
		return slices.ContainsFunc(b.others(winner), func(id string) bool {
			return b.at(id).host.Transfer(b.Context(), uint64(described.ID), replica) == nil
		})
	})
}
