package sim_test

import (
	"testing"

	"tidal/node/internal/mvcc"
	"tidal/node/internal/sim"
	"tidal/node/internal/table"
)

// This test runs the short list, or the seeds that TIDAL_SIM_SEEDS gives.
func TestHistoryTableEqualsModelUnderRandomFaults(t *testing.T) {
	sum := runSeeds(t, shortHistory, sim.Options{HistoryTable: true})
	if sum.Responses == 0 || sum.Reads == 0 || sum.Events == 0 || sum.Trimmed == 0 || sum.Expiries == 0 || sum.Snapshots == 0 || sum.Crashes == 0 {
		t.Error("of some kind nothing happened in any run")
	}
}

func TestHistorySeedReproducesItsRun(t *testing.T) {
	o := sim.Options{Seed: 1, HistoryTable: true}
	if a, b := run(t, o), run(t, o); a.Hash != b.Hash {
		t.Errorf("one seed gave two runs: %+v and %+v", a, b)
	}
}

// If no recorded seed detects a defect any more, TIDAL_SIM_SEARCH=1-200 lists seeds that do.
func TestInjectedHistoryDefectsAreDetected(t *testing.T) {
	passed := map[uint64]bool{}
	for _, d := range []struct {
		name   string
		broken sim.Options
		seeds  []uint64 // recorded; the first that finds it is enough
	}{
		{"an empty transaction takes a revision", sim.Options{MVCC: mvcc.EmptyTakesRevision}, []uint64{1, 2, 3}},
		{"a range delete misses a put of its batch", sim.Options{MVCC: mvcc.DeleteMissesBatch}, []uint64{2, 4, 5, 8}},
		{"a repeated transaction is evaluated again", sim.Options{Table: table.TxnAgain}, []uint64{1, 2, 3}},
		{"a response reads the current state", sim.Options{MVCC: mvcc.ReplayReadsCurrent}, []uint64{1, 2, 3}},
		{"trimming does not wait", sim.Options{MVCC: mvcc.TrimAtOnce}, []uint64{1, 8, 2, 4, 5}},
		{"trimming removes a value in use", sim.Options{MVCC: mvcc.TrimFreesKeptValue}, []uint64{5, 9}},
		{"trimming removes the events of the floor", sim.Options{MVCC: mvcc.TrimTakesFloor}, []uint64{1, 4, 5, 8}},
		{"past keys are not escaped", sim.Options{MVCC: mvcc.PastNotEscaped}, []uint64{1, 2, 3}},
		{"the revision is taken as a position", sim.Options{History: sim.RevisionAsPosition}, []uint64{4, 5}},
		{"a snapshot lacks past heads", sim.Options{History: sim.SnapshotLacksPast}, []uint64{1, 2, 4, 5}},
		{"a snapshot lacks leases", sim.Options{History: sim.SnapshotLacksLeases}, []uint64{1, 2, 4, 5}},
		{"events are published before their commit", sim.Options{History: sim.EventsBeforeCommit}, []uint64{1, 2, 3}},
		{"the cursor is off by one", sim.Options{MVCC: mvcc.PollSkipsEvent}, []uint64{1, 2, 3}},
		{"progress overtakes events", sim.Options{MVCC: mvcc.PollOvertakes}, []uint64{1, 2, 3}},
		{"an expiry ignores a renewal", sim.Options{MVCC: mvcc.ExpiryIgnoresRenewal}, []uint64{1, 4, 5, 8}},
		{"a renewal is answered before its commit", sim.Options{History: sim.RenewalBeforeCommit}, []uint64{1, 2, 5, 8}},
		{"no pause after a takeover or a stall", sim.Options{MVCC: mvcc.NoPause}, []uint64{3, 6, 11, 14}},
		{"no clock entry at hand-overs", sim.Options{MVCC: mvcc.NoClockEntries}, []uint64{7, 15}},
		{"a restore does not raise the revision", sim.Options{MVCC: mvcc.OpenKeepsRevision}, []uint64{4, 5}},
	} {
		d.broken.HistoryTable = true
		t.Run(d.name, func(t *testing.T) { requireDetected(t, d.broken, d.seeds, passed) })
	}
}
