package sim_test

import (
	"bytes"
	"cmp"
	"fmt"
	"iter"
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"
	"testing/cryptotest"
	"testing/synctest"

	"tidal/cmd/tidal/e2e/tier"
	"tidal/node/internal/disk/store"
	"tidal/node/internal/raft/rafthost"
	"tidal/node/internal/sim"
	"tidal/node/internal/state/table"
)

// run runs one seed in a bubble of its own.
func run(t *testing.T, o sim.Options) sim.Report {
	t.Helper()
	cryptotest.SetGlobalRandom(t, o.Seed)
	var r sim.Report
	synctest.Test(t, func(*testing.T) { r = sim.Run(o) })
	return r
}

func replay(o sim.Options) string {
	how := fmt.Sprintf("TIDAL_SIM_SEED=%d", o.Seed)
	if o.Reshape {
		how += " TIDAL_SIM_RESHAPE=1"
	}
	if o.Sideload {
		how += " TIDAL_SIM_SIDELOAD=1"
	}
	if o.Costly {
		how += " TIDAL_SIM_COSTLY=1"
	}
	if o.FollowerReads {
		how += " TIDAL_SIM_FOLLOWER=1"
	}
	if o.Elastic {
		how += " TIDAL_SIM_ELASTIC=1"
	}
	if o.HistoryTable {
		how += " TIDAL_SIM_HISTORY=1"
	}
	return "to replay it with a trace: " + how + " go test -tags faults ./node/internal/sim -run 'TestGuaranteesHoldForChosenSeed$' -v"
}

func TestGuaranteesHoldUnderRandomFaults(t *testing.T) {
	tier.SkipBelow(t, tier.Smoke)
	sum := runSeeds(t, tier.Seeds(t, 30, 60, 500), sim.Options{})
	requireEachKindOfEvent(t, sum.FollowerReads, sum.Reads, sum.Batches, sum.Scans, sum.Resent, sum.Torn, sum.StartCrashes,
		sum.Failed, sum.Late, sum.Snapshots, sum.Quiescences, sum.Overruns)
}

// requireEachKindOfEvent fails if a kind of event has occurred in no run, because the seeds then prove nothing about it.
func requireEachKindOfEvent(t *testing.T, counts ...int) {
	t.Helper()
	if slices.Contains(counts, 0) && !tier.HasChosenSeeds() {
		t.Errorf("some kind of event occurred in no run: the counts are %d", counts)
	}
}

// runSeeds runs each seed, and returns the sum of their reports.
func runSeeds(t *testing.T, seeds iter.Seq[uint64], o sim.Options) (sum sim.Report) {
	t.Helper()
	for seed := range seeds {
		o.Seed, o.Sideload, o.Costly, o.FollowerReads = seed, seed%3 != 0, seed%5 < 2, seed%7 < 4
		r := run(t, o)
		if len(r.Findings) > 0 {
			t.Errorf("seed %d: %s\n%s", seed, strings.Join(r.Findings, "\n"), replay(o))
		}
		sum.Removed += r.Removed
		sum.Moves += r.Moves
		sum.Acked += r.Acked
		sum.Batches += r.Batches
		sum.Scans += r.Scans
		sum.Reads += r.Reads
		sum.FollowerReads += r.FollowerReads
		sum.Resent += r.Resent
		sum.Leaders += r.Leaders
		sum.Crashes += r.Crashes
		sum.Torn += r.Torn
		sum.StartCrashes += r.StartCrashes
		sum.Failed += r.Failed
		sum.Late += r.Late
		sum.Snapshots += r.Snapshots
		sum.Resumed += r.Resumed
		sum.Quiescences += r.Quiescences
		sum.Responses += r.Responses
		sum.Events += r.Events
		sum.Trimmed += r.Trimmed
		sum.Expiries += r.Expiries
		sum.Overruns += r.Overruns
		sum.Passes += r.Passes
		sum.End += r.End
	}
	t.Logf("all seeds together: %+v", sum)
	return sum
}

// This test replays the seed in TIDAL_SIM_SEED, or else seed 1, and prints its trace. The package comment lists its other variables.
func TestGuaranteesHoldForChosenSeed(t *testing.T) {
	seed, err := strconv.ParseUint(cmp.Or(os.Getenv("TIDAL_SIM_SEED"), "1"), 10, 64)
	if err != nil {
		t.Fatalf("TIDAL_SIM_SEED: %v", err)
	}
	defect := uint64(rafthost.NoDefect)
	if text := os.Getenv("TIDAL_SIM_DEFECT"); text != "" {
		if defect, err = strconv.ParseUint(text, 10, 8); err != nil {
			t.Fatalf("TIDAL_SIM_DEFECT: %v", err)
		}
	}
	r := run(t, sim.Options{
		Seed: seed, Defect: rafthost.Defect(defect), Trace: t.Output(), Sideload: os.Getenv("TIDAL_SIM_SIDELOAD") != "",
		Reshape: os.Getenv("TIDAL_SIM_RESHAPE") != "", Elastic: os.Getenv("TIDAL_SIM_ELASTIC") != "",
		HistoryTable: os.Getenv("TIDAL_SIM_HISTORY") != "", Costly: os.Getenv("TIDAL_SIM_COSTLY") != "",
		FollowerReads: os.Getenv("TIDAL_SIM_FOLLOWER") != "",
	})
	if len(r.Findings) > 0 {
		t.Fatal(strings.Join(r.Findings, "\n"))
	}
	t.Logf("%+v", r)
}

// A seed reproduces its run exactly, so that findings can be debugged. Another seed gives a
// different run.
func TestSeedReproducesItsRun(t *testing.T) {
	var first, second bytes.Buffer
	a := run(t, sim.Options{Seed: 1, Sideload: true, Trace: &first})
	b := run(t, sim.Options{Seed: 1, Sideload: true, Trace: &second})
	if a.Hash != b.Hash || !bytes.Equal(first.Bytes(), second.Bytes()) {
		t.Errorf("one seed gave two runs: %+v and %+v", a, b)
	}
	if c := run(t, sim.Options{Seed: 2}); c.Hash == a.Hash {
		t.Errorf("two seeds gave one run: %+v", c)
	}
}

// This test injects each defect, which must fail a seed that otherwise passes. Changes to the engine
// change the runs: if no recorded seed detects a defect any more, TIDAL_SIM_SEARCH=1-200 lists seeds that
// do.
func TestInjectedDefectsAreDetected(t *testing.T) {
	tier.SkipWithoutFaults(t)
	tier.SkipBelow(t, tier.Smoke)
	passed := map[uint64]bool{}
	for _, d := range []struct {
		name   string
		broken sim.Options
		seeds  []uint64 // recorded; the first that finds it is enough
	}{
		{"ack before sync", sim.Options{Defect: rafthost.AckBeforeSync}, []uint64{8, 1, 2, 3, 4}},
		{"vote not persisted", sim.Options{Defect: rafthost.VoteNotPersisted}, []uint64{16, 22, 26, 54}},
		{"commit not with rows", sim.Options{Defect: rafthost.CommitNotWithRows}, []uint64{8, 3, 5, 17, 20}},
		{"vote overwritten by an ingest", sim.Options{Defect: rafthost.VoteNotInIngest}, []uint64{464, 492}},
		{"cut above applied", sim.Options{Defect: rafthost.CutAboveApplied}, []uint64{1, 2, 3, 4}},
		{"request ids missing from a snapshot", sim.Options{Defect: rafthost.LossySnapshot}, []uint64{1, 2, 3, 4}},
		{"log cut behind a snapshot on its way", sim.Options{Defect: rafthost.CutBehindSnapshot}, []uint64{4, 9, 14, 19}},
		{"sideloaded entry not synced", sim.Options{Sideload: true, Store: store.SideloadNotSynced}, []uint64{1, 2, 3}},
		{"sideloaded file not linked", sim.Options{Sideload: true, Store: store.SideloadNotLinked}, []uint64{1, 2, 3}},
		{"sideloaded file freed early", sim.Options{Sideload: true, Store: store.SideloadFreedEarly}, []uint64{5}},
		{"commit not capped", sim.Options{Defect: rafthost.CommitNotCapped}, []uint64{8, 1, 2, 3}},
		{"a follower reads before it has applied", sim.Options{FollowerReads: true, Defect: rafthost.FollowerReadsUnapplied}, []uint64{1, 2, 6, 7, 8}},
		{"quiet without leader", sim.Options{Defect: rafthost.QuietWithoutLeader}, []uint64{80}},
		{"an appended write is called undone", sim.Options{Defect: rafthost.StaleAppended}, []uint64{5, 13}},
		{"a late write done again", sim.Options{Table: table.BornNotCompared}, []uint64{8, 2, 4, 6, 10}},
		{"answers forgotten early", sim.Options{Table: table.ForgottenEarly}, []uint64{8, 2, 4, 6, 10}},
		{"answer of a failed condition not kept", sim.Options{Table: table.AnswerNotKept}, []uint64{8, 6, 10, 12}},
		{"a batch in two parts", sim.Options{Table: table.BatchInParts}, []uint64{15, 38}},
		{"a batch done again", sim.Options{Table: table.BatchAgain}, []uint64{8, 1, 3, 5}},
		{"a batch without its last change", sim.Options{Table: table.BatchShort}, []uint64{8, 1, 3, 5}},
		{"a condition that does not see a batch", sim.Options{Table: table.BatchUnseen}, []uint64{8, 6, 10, 14}},
		{"conditions decided before the log", sim.Options{EarlyConditions: true}, []uint64{8, 2, 4, 6, 10}},
	} {
		t.Run(d.name, func(t *testing.T) { requireDetected(t, d.broken, d.seeds, passed) })
	}
}

// requireDetected checks that a recorded seed detects a defect, or searches for new seeds. passed holds the seeds
// already run without a defect.
func requireDetected(t *testing.T, o sim.Options, recorded []uint64, passed map[uint64]bool) {
	t.Helper()
	if text := os.Getenv("TIDAL_SIM_SEARCH"); text != "" {
		search(t, o, text)
		return
	}
	for _, seed := range recorded {
		o.Seed = seed
		r := run(t, o)
		if len(r.Findings) == 0 {
			continue
		}
		t.Logf("seed %d: %s", seed, firstLine(r.Findings[0]))
		if passed[seed] {
			return
		}
		if r := run(t, sim.Options{Seed: seed, Reshape: o.Reshape, Elastic: o.Elastic, Sideload: o.Sideload, HistoryTable: o.HistoryTable, FollowerReads: o.FollowerReads}); len(r.Findings) > 0 {
			t.Errorf("seed %d fails without the defect too: %s", seed, r.Findings[0])
		}
		passed[seed] = true
		return
	}
	t.Error("no recorded seed finds it: record others from what TIDAL_SIM_SEARCH=1-200 lists")
}

func search(t *testing.T, o sim.Options, text string) {
	t.Helper()
	from, to, err := tier.ParseSeeds(text)
	if err != nil {
		t.Fatalf("TIDAL_SIM_SEARCH: %v", err)
	}

	found := 0
	for seed := from; seed <= to; seed++ {
		o.Seed = seed
		if r := run(t, o); len(r.Findings) > 0 {
			found++
			t.Logf("seed %d: %s", seed, firstLine(r.Findings[0]))
		}
	}
	t.Logf("%d of %d seeds find it", found, to-from+1)
	if found == 0 {
		t.Error("no seed finds it")
	}
}

func firstLine(s string) string {
	line, _, _ := strings.Cut(s, "\n")
	return line
}
