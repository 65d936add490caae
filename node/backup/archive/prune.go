package archive

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"tidal/node/kit/sleep"
)

const (
	// longestBase is the age from which a run without segments counts as abandoned.
	longestBase = 24 * time.Hour

	// Each start of an archiver writes a base, so a crash loop could fill the bucket. After more
	// than freeCrashes crashes within crashMemory, the next base waits for firstPause. The pause
	// doubles with each further crash, up to longestPause.
	crashMemory  = 24 * time.Hour
	freeCrashes  = 5
	firstPause   = 10 * time.Second
	longestPause = time.Hour
)

func (a *Archiver) keepPruning(ctx context.Context) {
	for {
		a.freeSpace(ctx)
		if !sleep.For(ctx, min(pruneEvery, a.o.BaseEvery)) {
			return
		}
	}
}

// freeSpace deletes what the archive no longer needs. It also precedes each attempt at a base, so
// that a full bucket can recover.
func (a *Archiver) freeSpace(ctx context.Context) {
	a.deleteLeftovers(ctx)
	if a.o.Keep == 0 {
		return
	}
	if err := a.prune(ctx); err != nil && ctx.Err() == nil {
		a.o.Log.WarnContext(ctx, "old runs were not deleted", "error", err)
	}
}

func (a *Archiver) prune(ctx context.Context) error {
	status, err := a.listTables(ctx)
	if err != nil {
		return err
	}

	// Age decides what is deleted, so nothing is deleted while the clocks of the node and of this machine differ.
	if skew := describeSkew(status.Node, status.Time, a.o.Now()); skew != "" {
		return errors.New(skew)
	}

	stored, err := openCluster(ctx, a.o.Store, a.cluster.String(), OpenOptions{Now: status.Time})
	if err != nil {
		return err
	}

	a.mu.Lock()
	refusedFor := a.refusedFor
	a.mu.Unlock()
	expired := slices.Concat(stored.expired(a.o.Keep, refusedFor), stored.abandoned())

	// The runs are marked before they disappear, so that no check takes them for lost.
	a.losses.markPruned(expired)
	a.announcePruning(ctx, stored, expired)

	deleted, err := deleteRuns(ctx, expired)
	for _, name := range deleted {
		a.o.Log.InfoContext(ctx, "run deleted", "run", name)
	}
	return err
}

// deleteRuns deletes runs and returns their names. If one cannot be deleted, it continues with the
// others and returns the first error.
func deleteRuns(ctx context.Context, runs []*storedRun) (deleted []string, firstErr error) {
	for _, r := range runs {
		if err := r.delete(ctx); err != nil {
			firstErr = cmp.Or(firstErr, err)
			continue
		}
		deleted = append(deleted, r.name)
	}
	return deleted, firstErr
}

// expired returns the runs to prune, the oldest first. A run expires when the time since its end
// exceeds keep, provided that there is a newer healthy run with a complete base.
//
// refusedFor is the time for which the bucket has been refusing the archiver's segments. Unlike
// other periods without segments, this time counts towards the age of the runs. Otherwise nothing
// in a full bucket would ever expire.
func (a *Archive) expired(keep, refusedFor time.Duration) (expired []*storedRun) {
	// The newest healthy run with a complete base is spared whatever its age, and so are all runs after it.
	spared := slices.IndexFunc(a.order, func(r *storedRun) bool {
		s := r.status(a.now)
		readable := s.Damage == "" && s.Unreadable == ""
		trusted := !s.Future && (s.fault == "" || concernsOnlyNewObjects(s.fault))
		return readable && trusted && r.manifest.isWhole()
	})
	if spared < 0 {
		return nil
	}

	before := a.now.Add(-keep).Add(-a.pausesSince(a.now.Add(-keep), refusedFor))

	// Runs expire strictly in order, which limits the harm of a wrong clock. A run that is dated
	// too early is kept as long as its predecessor, and a run that is dated in the future is
	// deleted together with its successor.
	var passed []*storedRun
	for _, r := range slices.Backward(a.order[spared+1:]) {
		passed = append(passed, r)
		if isFuture(r.to(), a.now) && r.superseded {
			continue
		}
		if !r.to().Before(before) {
			break
		}
		expired = append(expired, passed...)
		passed = nil
	}

	for _, r := range a.runs {
		hasOnlyBase := len(r.segments) == 0 && !errors.Is(r.problem, errMissing)
		if hasOnlyBase && a.order[spared].began.Sub(r.began) > longestBase {
			expired = append(expired, r)
		}
	}
	return expired
}

// abandoned returns the runs whose base is still unfinished after longestBase, because their
// archiver was killed. A younger base is left alone, since a second archiver may still be writing
// it.
func (a *Archive) abandoned() (runs []*storedRun) {
	for _, r := range a.runs {
		unfinished := len(r.segments) == 0 && errors.Is(r.problem, errMissing)
		if unfinished && a.now.Sub(r.began) > longestBase {
			runs = append(runs, r)
		}
	}
	return runs
}

// pausesSince returns the total length of the pauses that end after the time start. A pause is a
// period that no run covers, apart from the most recent refusedFor. Pauses do not count towards a
// run's age. Otherwise the whole archive would expire at once after a long pause, or after all
// clocks have jumped ahead.
func (a *Archive) pausesSince(start time.Time, refusedFor time.Duration) (sum time.Duration) {
	periods := []Period{{a.now.Add(-refusedFor), a.now}}
	for _, r := range a.order {
		if end := r.credibleEnd(a.now); !end.IsZero() {
			periods = append(periods, Period{r.from(), end})
		}
	}
	periods = merged(periods)
	for i := 1; i < len(periods); i++ {
		if periods[i].From.After(start) {
			sum += periods[i].From.Sub(periods[i-1].To)
		}
	}
	return sum
}

// delete deletes all objects of the run. It begins with the last segment, so that an interruption
// leaves a shorter run and not a damaged one.
func (r *storedRun) delete(ctx context.Context) error {
	var order []string
	rest := maps.Clone(r.sizes)
	for _, n := range slices.Backward(r.segments) {
		order = append(order, n.String())
		delete(rest, n.String())
	}
	for _, name := range slices.AppendSeq(order, maps.Keys(rest)) {
		if err := r.store.Delete(ctx, r.nameOf(name)); err != nil {
			return err
		}
	}
	return nil
}

// nextBase returns the earliest time at which a newly started archiver may store its first base.
// Recent crashes delay that time, so that a crash loop cannot fill the bucket.
func (a *Archive) nextBase() time.Time {
	var last time.Time
	crashes := 0
	for _, r := range a.runs {
		if a.now.Sub(r.began) <= crashMemory && !r.began.After(a.now) && !r.closed() {
			last = r.began
			crashes++
		}
	}
	return last.Add(pauseAfter(crashes))
}

// pauseAfter returns the minimum time between two bases. crashes is the number of recent runs that
// have ended early.
func pauseAfter(crashes int) time.Duration {
	if crashes <= freeCrashes {
		return 0
	}
	return min(firstPause<<min(crashes-freeCrashes-1, 16), longestPause)
}
