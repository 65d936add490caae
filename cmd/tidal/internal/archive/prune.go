package archive

import (
	"context"
	"errors"
	"maps"
	"slices"
	"time"
)

const (
	// longestBase is the age from which a run without segments counts as abandoned.
	longestBase = 24 * time.Hour

	// Each start writes a base. After freeCrashes in a day, the pause between two bases doubles up to longestPause.
	freeCrashes  = 5
	firstPause   = 10 * time.Second
	longestPause = time.Hour
)

// prune deletes the runs that ended before a time, except for the newest one with a whole base. It returns their names.
func prune(ctx context.Context, runs []*storedRun, before, now time.Time) (deleted []string, _ error) {
	spared := false
	for _, r := range slices.Backward(runs) {
		if spared && r.began.After(before) {
			continue
		}
		if err := r.listObjects(ctx); err != nil {
			return deleted, err
		}
		if !spared {
			whole, err := r.isWhole(ctx)
			if err != nil {
				return deleted, err
			}
			spared = whole
			continue
		}
		if !r.endedBefore(before, now) {
			continue
		}
		if err := r.delete(ctx); err != nil {
			return deleted, err
		}
		deleted = append(deleted, r.name)
	}
	return deleted, nil
}

func (r *storedRun) isWhole(ctx context.Context) (bool, error) {
	s, m, err := r.status(ctx)
	if errors.Is(err, ErrNewer) {
		return false, nil
	}
	return s.Damage == "" && !s.To.IsZero() && m.isWhole(), err
}

func (r *storedRun) endedBefore(before, now time.Time) bool {
	if len(r.segments) == 0 {
		return len(r.sizes) > 0 && now.Sub(r.began) > longestBase
	}
	return r.to().Before(before)
}

// delete removes the last segment first, so that an interruption leaves a shorter run and no damaged one.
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

// nextBase returns the earliest time for the first base of a process, so that a crash loop cannot fill the bucket.
func nextBase(ctx context.Context, runs []*storedRun, now time.Time) (time.Time, error) {
	var last time.Time
	crashes := 0
	for _, r := range runs {
		if now.Sub(r.began) > 24*time.Hour || r.began.After(now) {
			continue
		}
		if err := r.listObjects(ctx); err != nil {
			return now, err
		}
		if !r.closed() {
			last = r.began
			crashes++
		}
	}
	if crashes <= freeCrashes {
		return now, nil
	}
	return last.Add(min(firstPause<<min(crashes-freeCrashes-1, 16), longestPause)), nil
}
