//go:build unix

package backup_test

import (
	"errors"
	"slices"
	"testing"
	"time"

	"tidal/node/api"
	"tidal/node/backup/archive"
	"tidal/node/backup/bucket"
)

// acknowledgeLosses returns once neither the status nor the archiver reports any.
func (w *world) acknowledgeLosses() {
	w.await("the end of the alert", 5*time.Minute, func() bool {
		a, err := archive.Open(w.Context(), w.store, archive.OpenOptions{Now: time.Now()})
		w.check(err)
		losses := w.status().Losses
		for _, loss := range losses {
			w.check(a.Acknowledge(w.Context(), loss))
		}
		return len(losses) == 0 && w.archiver.Health().Losses == 0
	})
}

func (w *world) expectLosses(want ...archive.IncidentKind) {
	w.Helper()
	var got []archive.IncidentKind
	for _, loss := range w.status().Losses {
		got = append(got, loss.Kind)
	}
	if counted := w.archiver.Health().Losses; !slices.Equal(got, want) || counted != len(want) {
		w.Fatalf("the status has the losses %v and the archiver counts %d, want %v", got, counted, want)
	}
}

func TestDeletedArchiveIsReportedAcrossRestartsUntilItIsAcknowledged(t *testing.T) {
	t.Parallel()
	inWorld(t, 1, func(w *world) {
		w.options.Keep = 14 * day
		for range 2 {
			w.check(w.stopArchiver(false))
			w.archive()
		}
		w.store.deleteAll("/")
		w.pass(70 * time.Second)
		w.stopArchiver(true)
		w.archive()
		w.expectLosses(archive.IncidentVanished, archive.IncidentVanished)
		w.acknowledgeLosses()
	})
}

func TestClusterThatWentBackIsReportedAlsoIfNoArchiverWasRunning(t *testing.T) {
	t.Parallel()
	for _, restarts := range []bool{false, true} {
		inWorld(t, 1, func(w *world) {
			w.create("h", api.TableSettings{History: "manual"})
			putBack := w.takeSnapshots()
			w.put("h", "k", "undone")
			w.archive()
			if restarts {
				w.check(w.stopArchiver(false))
			}
			putBack()
			if restarts {
				w.archive()
			}
			w.pass(30 * time.Second)
			w.expectLosses(archive.IncidentWentBack)
		})
	}
}

func TestFullBucketIsPrunedBeforeABaseAndAsItsRunsGrowOld(t *testing.T) {
	t.Parallel()
	for _, restarts := range []bool{false, true} {
		inWorld(t, 1, func(w *world) {
			w.options.BaseEvery = 2 * time.Minute
			w.options.Keep = 3 * time.Minute
			w.create("t", api.TableSettings{})
			w.fill("t", 1)
			w.archive()
			w.remove("t", "large0") // so that the first run makes room for another
			w.pass(150 * time.Second)
			w.store.fill(1)
			if restarts {
				w.stopArchiver(true)
				w.options.Keep = time.Second
				w.archive()
			} else {
				w.pass(330 * time.Second)
			}
			w.put("t", "k", "v")
			w.pass(20 * time.Second)
			w.expectCurrent()
			w.expectLosses()
		})
	}
}

func TestPartsOfAFailedBaseOrCopyAreDeleted(t *testing.T) {
	t.Parallel()
	inWorld(t, 1, func(w *world) {
		w.options.BaseEvery = time.Minute
		w.archive()
		w.store.fail(request{"put", "base.json"}, bucket.ErrRefused)
		allowCopies := w.store.fail(request{"put", "copy-"}, errAnswerLost)
		w.create("t", api.TableSettings{})
		w.pass(20 * time.Second)
		allowCopies()
		w.pass(time.Minute)
		if parts := slices.Concat(w.store.names("base-"), w.store.names("copy-")); len(parts) != 2 {
			w.Errorf("the bucket has %v", parts)
		}
	})
}

func TestStopOutlastsAShortOutageAndFailsAfterALongOne(t *testing.T) {
	t.Parallel()
	for outage, want := range map[time.Duration]error{12 * time.Second: nil, time.Minute: archive.ErrUnstored} {
		inWorld(t, 1, func(w *world) {
			w.create("t", api.TableSettings{})
			w.archive()
			defer time.AfterFunc(outage, w.store.fail(request{}, errDown)).Stop()
			w.put("t", "k", "last")
			if err := w.stopArchiver(false); !errors.Is(err, want) {
				w.Fatalf("after an outage of %s: %v", outage, err)
			}
			if want == nil {
				w.expectCurrent()
				return
			}
			w.startArchiver()
			if err := w.stopArchiver(false); err == nil {
				w.Error("a stop before the first base succeeds")
			}
		})
	}
}

func TestNewestLeavesOutTheRunOfAnArchiverThatWasStoppedAfterItsSuccessorBegan(t *testing.T) {
	t.Parallel()
	inWorld(t, 1, func(w *world) {
		w.archive()
		old := w.archiver
		w.archive()
		old.cancel()
		w.check(<-old.ended)
		w.pass(20 * time.Second)
		if runs := w.statusOf(w.store, true).Runs; len(runs) != 1 {
			w.Errorf("%+v", runs)
		}
	})
}

func TestPruningBesideAnArchiverThatKeepsMoreIsNoLoss(t *testing.T) {
	t.Parallel()
	inWorld(t, 1, func(w *world) {
		w.options.Keep = 14 * day
		w.create("t", api.TableSettings{})
		w.archive()
		oldest := w.store.names("base.json")[0]
		w.check(w.stopArchiver(false))
		w.archive()
		keepsMore := w.archiver

		// The second archiver prunes between two bases, and is killed before it looks for losses.
		w.options.Keep = 30 * time.Second
		w.options.BaseEvery = 25 * time.Second
		w.archive()
		w.store.fail(request{"put", "base"}, bucket.ErrRefused)
		w.await("the pruning", 2*time.Minute, func() bool { return !slices.Contains(w.store.names("base.json"), oldest) })
		w.stopArchiver(true)
		w.archiver = keepsMore
		w.pass(70 * time.Second)
		w.expectLosses()
	})
}
