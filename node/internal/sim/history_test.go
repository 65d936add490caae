package sim_test

import (
	"testing"

	"tidal/cmd/tidal/e2e/tier"
	"tidal/node/internal/sim"
	"tidal/node/internal/state/mvcc"
	"tidal/node/internal/state/table"
)

func TestHistoryTableEqualsModelUnderRandomFaults(t *testing.T) {
	sum := runSeeds(t, tier.Seeds(t, 24, 50, 500), sim.Options{HistoryTable: true})
	requireEachKindOfEvent(t, sum.Responses, sum.FollowerReads, sum.Events, sum.Trimmed, sum.Expiries, sum.Snapshots, sum.Crashes, sum.Overruns)
}

func TestHistorySeedReproducesItsRun(t *testing.T) {
	o := sim.Options{Seed: 1, HistoryTable: true, Costly: true}
	if a, b := run(t, o), run(t, o); a.Hash != b.Hash {
		t.Errorf("one seed gave two runs: %+v and %+v", a, b)
	}
}

// Changes to the engine change the runs, so each defect has up to 40 seeds. Most are found by the first.
func TestInjectedHistoryDefectsAreDetected(t *testing.T) {
	tier.SkipWithoutFaults(t)
	tier.SkipBelow(t, tier.Smoke)
	passed := map[uint64]bool{}
	for _, d := range []struct {
		name   string
		broken sim.Options
		from   uint64 // the first seed to try
	}{
		{"an empty transaction takes a revision", sim.Options{MVCC: mvcc.EmptyTakesRevision}, 1},
		{"a range delete misses a put of its batch", sim.Options{MVCC: mvcc.DeleteMissesBatch}, 1},
		{"a repeated transaction is evaluated again", sim.Options{Table: table.TxnAgain}, 1},
		{"a response reads the current state", sim.Options{MVCC: mvcc.ReplayReadsCurrent}, 1},
		{"trimming does not wait", sim.Options{MVCC: mvcc.TrimAtOnce}, 1},
		{"trimming removes a value in use", sim.Options{MVCC: mvcc.TrimFreesKeptValue}, 1},
		{"trimming removes the events of the floor", sim.Options{MVCC: mvcc.TrimTakesFloor}, 1},
		{"past keys are not escaped", sim.Options{MVCC: mvcc.PastNotEscaped}, 1},
		{"the revision is taken as a position", sim.Options{History: sim.RevisionAsPosition}, 4},
		{"a snapshot lacks past heads", sim.Options{History: sim.SnapshotLacksPast}, 1},
		{"a snapshot lacks leases", sim.Options{History: sim.SnapshotLacksLeases}, 1},
		{"events are published before their commit", sim.Options{History: sim.EventsBeforeCommit}, 1},
		{"the cursor is off by one", sim.Options{MVCC: mvcc.PollSkipsEvent}, 1},
		{"progress overtakes events", sim.Options{MVCC: mvcc.PollOvertakes}, 1},
		{"an expiry ignores a renewal", sim.Options{MVCC: mvcc.ExpiryIgnoresRenewal}, 5},
		{"a renewal is answered before its commit", sim.Options{History: sim.RenewalBeforeCommit}, 2},
		{"no pause after a takeover or a stall", sim.Options{MVCC: mvcc.NoPause}, 3},
		{"no clock entry at hand-overs", sim.Options{MVCC: mvcc.NoClockEntries}, 7},
		{"a short lease waits for a long one", sim.Options{MVCC: mvcc.KeepsFirstDeadline}, 14},
		{"a restore does not raise the revision", sim.Options{MVCC: mvcc.OpenKeepsRevision}, 4},
		{"a deleted row stays in the cache", sim.Options{MVCC: mvcc.CacheMissesDelete}, 1},
		{"the filter lacks a new row", sim.Options{MVCC: mvcc.FilterMissesPut}, 1},
	} {
		d.broken.HistoryTable = true
		var seeds []uint64
		for i := range uint64(40) {
			seeds = append(seeds, d.from+i)
		}
		t.Run(d.name, func(t *testing.T) { requireDetected(t, d.broken, seeds, passed) })
	}
}
