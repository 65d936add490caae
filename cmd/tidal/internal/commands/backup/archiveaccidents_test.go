//go:build unix

package backup_test

import (
	"fmt"
	"path"
	"slices"
	"strings"
	"testing"
	"time"

	"tidal/cmd/tidal/e2e/inmemory"
	"tidal/cmd/tidal/e2e/tier"
	"tidal/node/api"
	"tidal/node/backup/archive"
	"tidal/node/backup/bucket"
)

// expectFault checks the status and the archiver's metrics.
func (w *world) expectFault(words string) {
	w.Helper()
	for _, fault := range []string{w.status().Fault, w.archiver.Health().Fault} {
		if !strings.Contains(fault, words) || (words == "") != (fault == "") {
			w.Fatalf("the fault is %q, want %q", fault, words)
		}
	}
}

func TestTableThatWentBackIsNotJoinedWithItsFormerHistory(t *testing.T) {
	tier.SkipBelow(t, tier.Smoke)
	t.Parallel()
	for name, c := range map[string]struct {
		history api.History
		writes  int // in place of two
		compact bool
	}{
		"short of its revision":      {"manual", 1, false},
		"at its revision":            {"manual", 2, false},
		"at its revision, compacted": {"manual", 2, true},
		"past its revision":          {"manual", 3, false},
		"short of its position":      {"", 1, false},
		"at its position":            {"", 2, false},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			inWorld(t, 1, func(w *world) {
				w.create("t", api.TableSettings{History: c.history})
				w.put("t", "kept", "v")
				w.archive()
				putBack := w.takeSnapshots()
				w.put("t", "0", "undone")
				w.put("t", "1", "undone")
				w.pass(40 * time.Second)
				reconnect := w.cutArchiverOff()
				putBack()
				for i := range c.writes {
					w.put("t", fmt.Sprint(i), "instead")
				}
				if c.compact {
					w.compact("t")
				}
				reconnect()
				w.pass(30 * time.Second)
				w.expectCurrent()
				w.expectFault("")
			})
		})
	}
}

func TestTablesThatSnapshotsBringBackOrRenameBeginAnotherRun(t *testing.T) {
	t.Parallel()
	for _, dropped := range []bool{true, false} {
		inWorld(t, 1, func(w *world) {
			w.create("old", api.TableSettings{})
			w.archive()
			putBack := w.takeSnapshots()
			if dropped {
				w.drop("old")
			} else {
				w.create("undone", api.TableSettings{})
			}
			w.pass(30 * time.Second)
			reconnect := w.cutArchiverOff()
			putBack()
			w.create("instead", api.TableSettings{})
			reconnect()
			w.pass(30 * time.Second)
			w.expectCurrent()
			if !strings.Contains(w.logged(), "has gone back") {
				w.Error("the log does not say so")
			}
		})
	}
}

func TestWrongClockIsAFaultAndNeverHidesOrDeletesARun(t *testing.T) {
	tier.SkipBelow(t, tier.Smoke)
	t.Parallel()
	for _, c := range []skew{{nodes: 30 * day}, {archiver: 30 * day}, {nodes: -30 * day}, {nodes: 30 * day, archiver: 30 * day}, {nodes: -30 * day, archiver: -30 * day}} {
		inWorld(t, 1, func(w *world) {
			w.options.BaseEvery = time.Minute
			w.options.Keep = 14 * day
			w.create("h", api.TableSettings{History: "manual"})
			w.archive()
			w.put("h", "k", "before")
			before := time.Now()
			w.pass(25 * time.Second)
			w.setClocks(c.nodes, c.archiver)
			w.pass(100 * time.Second)
			w.put("h", "k", "during")
			w.pass(20 * time.Second)
			w.expectCurrent()
			if s := w.status(); !strings.Contains(s.Fault, "clock") && time.Since(s.Stored) < day {
				w.Errorf("%+v", s.Verdict)
			}
			if c.nodes != c.archiver && !strings.Contains(w.logged(), "old runs were not deleted") {
				w.Error("the archiver prunes by a clock that it doubts")
			}
			w.setClocks(0, 0)
			w.put("h", "k", "after")
			w.pass(20 * time.Second)
			w.expectFault("")
			got, err := w.restore(w.store, before)
			if err != nil || got.items["h"] != "map[k:before]" || w.expectCurrent().Doubt != "" {
				w.Errorf("%v, %v", got.items, err)
			}
		})
	}
}

func TestWriteWithAWrongStampIsInTheMomentsAfterItAndInNoEarlierOne(t *testing.T) {
	t.Parallel()
	for _, off := range []time.Duration{day, -day, 50 * time.Second, -50 * time.Second} {
		inWorld(t, 1, func(w *world) {
			w.create("h", api.TableSettings{History: "manual"})
			w.archive()
			w.pass(time.Second)
			moments := map[time.Time]string{time.Now(): "map[] 1"}
			w.setClocks(off, 0)
			w.put("h", "k", "v")
			w.setClocks(0, 0)
			w.pass(20 * time.Second)
			moments[time.Now()] = "map[k:v] 0"
			w.stopArchiver(false)
			for at, want := range moments {
				got, err := w.restore(w.store, at)
				w.check(err)
				if fmt.Sprint(got.items["h"], " ", len(got.Stale())) != want {
					w.Errorf("%v and %v, want %s", got.items, got.Stale(), want)
				}
			}
		})
	}
}

func TestLostObjectFailsTheStatusUntilAnotherRunHasBegun(t *testing.T) {
	tier.SkipBelow(t, tier.Smoke)
	t.Parallel()
	for _, kind := range []string{"base.json", "base-", "copy-", "000000002"} {
		for _, how := range []string{"deleted", "truncated", "cold"} {
			inWorld(t, 1, func(w *world) {
				w.archive()
				w.create("t", api.TableSettings{})
				w.pass(25 * time.Second)
				name := w.store.names(kind)[0]
				w.store.damage(name, how)
				if fault := w.status().Fault; !strings.Contains(fault, kind) && kind+how != "000000002truncated" { // only the archiver knows that size
					w.Errorf("%s is %s, and the fault is %q", name, how, fault)
				}
				allowBases := w.store.fail(request{"put", "base-"}, bucket.ErrRefused)
				w.pass(time.Minute)
				w.expectFault(path.Dir(name))
				allowBases()
				w.pass(time.Minute)
				w.expectFault("")
				w.expectCurrent()
			})
		}
	}
}

func TestRefusedBasesAndSegmentsAreFaults(t *testing.T) {
	t.Parallel()
	for kind, words := range map[string]string{"base-": "store a base: refused", "0": "store a segment: refused"} {
		inWorld(t, 1, func(w *world) {
			w.options.BaseEvery = time.Minute
			w.archive()
			allow := w.store.fail(request{"put", kind}, bucket.ErrRefused)
			w.pass(80 * time.Second)
			w.expectFault(words)
			allow()
			w.pass(time.Minute)
			w.expectFault("")
		})
	}
}

func TestTableWithoutAQuorumIsNamedAndComesFromTheLastRunThatHasIt(t *testing.T) {
	tier.SkipBelow(t, tier.Smoke)
	t.Parallel()
	inWorld(t, 3, func(w *world) {
		w.options.BaseEvery = time.Minute
		w.options.Keep = time.Second
		w.create("solo", api.TableSettings{Replicas: 1, History: "manual"})
		w.create("other", api.TableSettings{})
		w.archive()
		w.put("solo", "k", "v")
		w.pass(25 * time.Second)
		solo, err := w.cl.Table(w.Context(), "solo")
		w.check(err)
		w.stopNodes(w.machines[solo.Owner[0]-'a'])
		lost := time.Now()
		w.pass(3 * time.Minute)
		w.put("other", "k", "v")
		w.pass(20 * time.Second)
		got, s := w.expectCurrent(), w.status()
		if len(got.Stale()) != 1 || len(got.Missing) > 0 || lost.Sub(got.Tables[1].AsOf).Abs() > 15*time.Second {
			w.Errorf("%v, %v", got.Stale(), got.Missing)
		}
		if s.Table != "solo" || !strings.Contains(s.Cause, "quorum") || !s.Stored.Equal(got.Tables[1].AsOf) || s.Verdict != w.archiver.Health().Verdict {
			w.Errorf("%+v, %+v", s.Verdict, w.archiver.Health())
		}
		if !strings.Contains(w.logged(), "table solo: it had no quorum") {
			w.Error("the log does not name the table")
		}
	})
}

func TestDroppedTableIsListedWithAMomentThatRestoresIt(t *testing.T) {
	t.Parallel()
	inWorld(t, 1, func(w *world) {
		w.create("gone", api.TableSettings{})
		w.create("kept", api.TableSettings{})
		w.archive()
		w.put("gone", "k", "v")
		w.pass(15 * time.Second)
		w.drop("gone")
		w.stopArchiver(false)
		dropped := w.expectCurrent().Dropped
		w.archive()
		a, err := archive.Open(w.Context(), w.store, archive.OpenOptions{Now: time.Now()})
		w.check(err)
		status, err := a.Verify(w.Context(), w.readOptions())
		if err != nil || len(dropped) != 1 || !slices.Equal(status.Dropped, dropped) {
			w.Fatalf("%v and %v: %v", dropped, status.Dropped, err)
		}
		got, err := w.restore(w.store, dropped[0].Last)
		if err != nil || got.items["gone"] != "map[k:v]" || len(got.Stale()) > 0 {
			w.Errorf("%v, %v", got, err)
		}
	})
}

func TestRunThatCannotBeDeletedSparesNoOtherAndNewestListsOneRun(t *testing.T) {
	tier.SkipBelow(t, tier.Smoke)
	t.Parallel()
	inWorld(t, 1, func(w *world) {
		w.options.BaseEvery = time.Minute
		w.options.Keep = time.Minute
		w.create("t", api.TableSettings{})
		w.create("abandoned", api.TableSettings{})
		w.check(w.cl.BeginLoad(w.Context(), "abandoned"))
		w.archive()
		w.store.fail(request{"delete", path.Base(w.store.names("0")[0])}, bucket.ErrRefused)
		w.pass(390 * time.Second)
		if runs := w.status().Runs; len(runs) > 4 || !strings.Contains(w.logged(), "old runs were not deleted") {
			w.Errorf("%d runs are left", len(runs))
		}
		store := w.store.frozen()
		if s := w.statusOf(store, true); len(s.Runs) != 1 || store.requests["list"] > 4 {
			w.Errorf("%d runs took the requests %v", len(s.Runs), store.requests)
		}
	})
}

func TestClockThatWasSlightlyAheadCostsNoLaterMoment(t *testing.T) {
	t.Parallel()
	for _, archiver := range []time.Duration{0, 55 * time.Second} {
		inWorld(t, 1, func(w *world) {
			w.create("h", api.TableSettings{History: "manual"})
			w.archive()
			w.setClocks(55*time.Second, archiver)
			w.put("h", "k", "1")
			w.pass(12 * time.Second)
			w.setClocks(0, 0)
			w.pass(12 * time.Second)
			w.put("h", "k", "2")
			w.pass(15 * time.Second)
			moment := time.Now()
			w.pass(70 * time.Second)
			if got, err := w.restore(w.store, moment); err != nil || got.items["h"] != "map[k:2]" {
				w.Errorf("%v, %v", got.items, err)
			}
		})
	}
}

func TestHistoryTableCatchesUpOverASlowLink(t *testing.T) {
	t.Parallel()
	inWorld(t, 1, func(w *world) {
		w.create("h", api.TableSettings{History: "manual"})
		w.archive()
		w.locked(func() { w.pageTime = 7 * time.Second })
		w.put("h", "k", "v")
		w.pass(2 * time.Minute)
		w.expectCurrent()
	})
}

func TestLargeChangeCrossesASlowLinkOnce(t *testing.T) {
	t.Parallel()
	inWorld(t, 1, func(w *world) {
		const size = 1_000_000
		w.link = &inmemory.SlowLink{}
		w.create("h", api.TableSettings{History: "manual"})
		w.archive()
		w.put("h", "k", strings.Repeat("v", size))
		w.pass(time.Minute)
		w.expectCurrent()
		if carried := w.link.Down.Carried.Load(); carried < size || carried > 1.5*size {
			w.Errorf("the link has carried %d bytes", carried)
		}
	})
}

func TestSegmentThatIsCutShortAfterTheArchiverHasStoppedFailsTheStatus(t *testing.T) {
	t.Parallel()
	inWorld(t, 1, func(w *world) {
		w.archive()
		w.stopArchiver(false)
		w.store.damage(w.store.names("0")[1], "truncated")
		if s := w.status(); !strings.Contains(s.Fault, "bytes instead of") || len(s.Periods) > 0 {
			w.Errorf("%+v", s)
		}
	})
}
