package archive

import (
	"bytes"
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"tidal/node/api"
	"tidal/node/backup"
)

// archiveEnd is the newest state that an archive knows.
type archiveEnd struct {
	Settings

	time    time.Time
	highest int64
}

// addEnd replaces the certificates and revisions in the snapshot s with the newest ones in the
// archive. A restored table's first revision is then computed from the revision and time at the
// archive's end, whichever moment is restored. So a later restore starts at a higher revision, even
// if it goes back to an earlier moment, and fencing tokens never decrease.
func (a *Archive) addEnd(ctx context.Context, s *Snapshot, o ReadOptions) error {
	end, err := a.end(ctx, o)
	if err != nil {
		return err
	}
	s.Certificates = end.Certificates
	if s.Certificates != nil {
		s.Certificates.Time = end.time.Truncate(time.Second)
	}
	if s.Marks == nil {
		s.Marks = &backup.Marks{}
	}
	if end.Marks != nil {
		s.Marks.Reached = end.Marks.Reached
	}
	for i := range s.Tables {
		source := &s.Tables[i].Source
		if source.History != "" {
			source.Revision = max(source.Revision, end.highest)
			source.Time = end.time
			delete(end.History, source.Name)
		}
	}
	for _, name := range slices.Sorted(maps.Keys(end.History)) {
		s.Marks.Reached = append(s.Marks.Reached, api.Reached{Table: name, Revision: end.highest + lostRevisions})
	}
	return nil
}

// end returns the newest state in the archive. It takes the time and the highest revision from the
// newest segment that is undamaged and can be decrypted with o.Identities, and adds the settings
// that were in force in that segment.
func (a *Archive) end(ctx context.Context, o ReadOptions) (end archiveEnd, err error) {
	for _, run := range a.order {
		r := &runReader{storedRun: run, o: o}
		for i := len(r.segments) - 1; i >= 0; i-- {
			var next int
			next, err = r.readEnd(ctx, i, &end)
			switch {
			case errors.Is(err, ErrWrongIdentity), errors.Is(err, ErrEncrypted):
				o.Warn("the later run " + r.name + " has another key, so its revocations and revisions are not taken into account")
				i = 0 // skip the rest of this run
			case isDamage(err):
				o.Warn(err.Error() + "; this is after the restored moment")
			case err != nil:
				return end, err
			case next == i:
				return end, nil
			case next >= 0 && next < i:
				i = next + 1 // continue at the segment with the settings
			}
		}
	}
	return end, err
}

// readEnd reads segment i, and fills in as much of end as that segment provides. It returns the
// index of the segment that holds the settings in force, which may be i itself, or -1 if that
// segment is missing.
func (r *runReader) readEnd(ctx context.Context, i int, end *archiveEnd) (settingsAt int, _ error) {
	var settings *Settings
	var content bytes.Buffer
	if err := r.get(ctx, r.segments[i].String(), &content); err != nil {
		return -1, err
	}
	last, err := r.readSegment(r.segments[i], content.Bytes(), func(*header) error { return nil }, func(l *line) error {
		if l.Settings != nil {
			settings = l.Settings
		}
		return nil
	})
	if err != nil {
		return -1, err
	}
	if end.time.IsZero() {
		end.time = r.segments[i].time
		end.highest = last.Highest
	}
	if settings != nil {
		end.Settings = *settings
		return i, nil
	}
	return slices.IndexFunc(r.segments[:i], func(n segmentName) bool { return n.number == last.Settings }), nil
}
