package archive

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"strings"
	"time"

	"tidal/node/backup"
	"tidal/node/backup/bucket"
)

// Verify reads every object of the archive. The returned status describes any damage, and lists the
// periods that can still be restored.
func (a *Archive) Verify(ctx context.Context, o ReadOptions) (Status, error) {
	lastSeen := map[tableKey]time.Time{}
	var existing map[tableKey]time.Time
	status, err := a.describe(func(r *storedRun, s *RunStatus) error {
		reader := &runReader{storedRun: r, o: o}
		reader.o.Progress = func(step string, done, total int64) { o.Progress("run "+r.name+": "+step, done, total) }
		f := newFold(Target{}, r.manifest.Scans)
		err := reader.foldSegments(ctx, f)
		copyErr := reader.readCopies(ctx, f.copies, backup.Verify, func(*tableCopy, *backup.File) {})
		if copyErr != nil {
			err = copyErr
		}
		s.Losses = f.losses
		switch {
		case err == nil:
			existing = f.existing()
			maps.Copy(lastSeen, existing)
			maps.Copy(lastSeen, f.dropped)
			maps.DeleteFunc(lastSeen, func(t tableKey, _ time.Time) bool { return f.uncopied[t.name] != "" })
		case isDamage(err):
			s.Damage = err.Error()
			s.To = reader.lastGoodTime
			if s.stored.After(reader.lastGoodTime) {
				s.stored = reader.lastGoodTime
			}
		case errors.Is(err, ErrWrongIdentity), errors.Is(err, bucket.ErrRefused), errors.Is(err, ErrNewer):
			s.Unreadable = err.Error()
			s.stored = time.Time{}
		default:
			return err
		}
		return nil
	})
	for t := range existing {
		delete(lastSeen, t)
	}
	status.Dropped = listDropped(lastSeen)
	return status, err
}

// listDropped returns the dropped tables, the most recently dropped first.
func listDropped(lastSeen map[tableKey]time.Time) (all []Dropped) {
	for t, last := range lastSeen {
		all = append(all, Dropped{Table: t.name, Last: last})
	}
	slices.SortFunc(all, func(a, b Dropped) int { return cmp.Or(b.Last.Compare(a.Last), strings.Compare(a.Table, b.Table)) })
	return all
}
