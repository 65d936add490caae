package archive

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"tidal/node/api"
	"tidal/node/backup"
	"tidal/node/backup/bucket"
)

// lostRevisions is a safety margin for revisions that the archive has not seen. It is more than a
// table can add between its last segment and the loss of the cluster.
const lostRevisions = 1_000_000_000

// longestRound bounds how much later a change can be dated than the segment that holds it.
const longestRound = time.Minute

// ErrNoMoment is wrapped by the error about a time or a version that no run has.
var ErrNoMoment = errors.New("the archive does not have that moment")

// UnreachableError reports that the target cannot be restored because the archive is damaged.
type UnreachableError struct {
	Damage *DamageError
	// Last is the latest moment before the damage that can be restored, or zero if there is none.
	Last time.Time
}

func (e *UnreachableError) Error() string { return "the archive is damaged: " + e.Damage.Error() }
func (e *UnreachableError) Unwrap() error { return e.Damage }

// Prepare returns a snapshot of the cluster at target. It reads the newest run that covers the
// target, and tries other runs if that one is damaged. If the chosen run lacks a table or has only
// an earlier state of it, the table comes from the run with its most recent state.
func (a *Archive) Prepare(ctx context.Context, target Target, o ReadOptions) (*Snapshot, error) {
	var failure *UnreachableError
	if target.Point.Run != "" {
		target.Time = target.Point.Time
	}

	runs := a.runsFor(&target)
	for i, r := range runs {
		reader := &runReader{storedRun: r, o: o}
		reader.atEdge = !target.Time.IsZero() && (target.Time.Before(r.from()) || target.Time.After(r.to()))
		s, err := reader.snapshot(ctx, target)
		damage, damaged := errors.AsType[*DamageError](err)
		switch {
		case err == nil:
			s.Doubt = a.clockWarning(runs[i:], &target)
			if err = a.fillGaps(ctx, s, r, target, o); err == nil {
				err = a.addEnd(ctx, s, o)
			}
			if err != nil {
				s.Close()
				return nil, err
			}
			return s, nil
		case concernsOneRun(err) && i+1 < len(runs):
			o.Warn(fmt.Sprintf("%v; trying run %s", err, runs[i+1].name))
		case !damaged && !errors.Is(err, errNotInRun):
			return nil, err
		}

		if damaged && (failure == nil || reader.lastGoodTime.After(failure.Last)) {
			failure = &UnreachableError{Damage: damage, Last: reader.lastGoodTime}
		}
	}

	if failure == nil {
		return nil, ErrNoMoment
	}

	// No run can give the target. The error names the last moment before it that can be restored, perhaps from another
	// run.
	for _, r := range a.order {
		end := r.status(a.now).To
		if !slices.Contains(runs, r) && !isFuture(end, a.now) && !target.isAfter(end, 0) {
			failure.Last = later(failure.Last, end)
		}
	}
	return nil, failure
}

// concernsOneRun reports whether err may affect only one run, so that it is worth trying another.
func concernsOneRun(err error) bool {
	return isDamage(err) || errors.Is(err, ErrWrongIdentity) || errors.Is(err, ErrEncrypted) || errors.Is(err, bucket.ErrRefused)
}

// runsFor returns the runs that may have a target, best first.
func (a *Archive) runsFor(target *Target) []*storedRun {
	if target.Point.Run != "" {
		if r := a.runAt(target.Point); r != nil {
			return []*storedRun{r}
		}
		return nil
	}

	runs := a.runsCovering(target)
	if len(runs) > 0 || target.Time.IsZero() {
		return runs
	}

	// No run's segments span the moment. A run may still have it, if it falls into the run's base or its last round.
	for _, r := range a.order {
		duringBase := !target.Time.Before(r.began) && target.Time.Before(r.from())
		duringLastRound := target.Time.After(r.to()) && target.Time.Sub(r.to()) <= longestRound
		if duringBase || duringLastRound {
			runs = append(runs, r)
		}
	}
	return runs
}

// runsCovering returns the runs whose segments may span a target.
func (a *Archive) runsCovering(target *Target) []*storedRun {
	return slices.DeleteFunc(slices.Clone(a.order), func(r *storedRun) bool {
		switch {
		case target.Version.Index != 0:
			return false
		case target.isEnd(): // a run that ends earlier would silently lose writes
			return !r.to().Equal(a.order[0].to())
		case !isFuture(target.Time, a.now) && r.credibleEnd(a.now).Before(target.Time):
			return true
		}
		if r.to().Before(target.Time) || r.began.After(target.Time) {
			return true
		}
		// A run whose first segments are missing may have had the target.
		hasFirstSegment := r.segments[0].number == 1
		return hasFirstSegment && r.from().After(target.Time)
	})
}

// clockWarning returns a warning if runs[0] may have been chosen for the target only because a
// clock was wrong. Otherwise it returns "".
func (a *Archive) clockWarning(runs []*storedRun, target *Target) string {
	chosen := runs[0]
	for _, other := range a.order {
		if other.name == chosen.name {
			continue
		}
		clockWasSetBack := chosen.supersedes(other) && isFuture(other.credibleEnd(a.now), chosen.from())
		switch {
		case target.isEnd() && !other.superseded && isFuture(other.to(), a.now):
			return fmt.Sprintf("run %s is dated in the future, and may be newer than run %s; its last moment is %s", other.name, chosen.name, timeText(other.to()))
		case !target.Time.IsZero() && len(runs) > 1 && clockWasSetBack:
			return fmt.Sprintf("a clock was set back, so the earlier run %s has that moment too", runs[1].name)
		}
	}
	return ""
}

// fillGaps completes the snapshot s from the other runs. It looks for the tables that s lacks, or
// has only in an earlier state. used is the run from which s was read.
func (a *Archive) fillGaps(ctx context.Context, s *Snapshot, used *storedRun, target Target, o ReadOptions) error {
	if target.Version.Index != 0 {
		return nil
	}
	for _, r := range a.order {
		if target.isEnd() && target.Point.Run != "" {
			r = r.asOfEndOf(used)
		}
		if r == nil {
			continue
		}

		wanted := s.wantedFrom(r, used, &target)
		if len(wanted) == 0 {
			continue
		}

		reader := &runReader{storedRun: r, o: o}
		other, err := reader.snapshot(ctx, Target{Time: target.Time, Has: func(name string) bool { return wanted[name] }})
		if concernsOneRun(err) {
			o.Warn(fmt.Sprintf("run %s may have more of the tables that are behind: %v", r.name, err))
			continue
		}
		if err != nil {
			return err
		}

		s.files = append(s.files, other.files...)
		s.sorters = append(s.sorters, other.sorters...)
		for _, t := range other.Tables {
			s.improve(t, r.name)
		}
	}
	return nil
}

// wantedFrom returns the tables for which run r may have newer data than the snapshot s. used is
// the run from which s was read.
func (s *Snapshot) wantedFrom(r, used *storedRun, target *Target) map[string]bool {
	if r.name == used.name || target.isAfter(r.from(), 0) {
		return nil
	}
	wanted := map[string]bool{}
	for _, gap := range s.Missing {
		// Skip a table that was created after the snapshot's base if r had already ended by then,
		// because r cannot have it.
		if used.manifest.mayLack(gap.Table) || isFuture(r.to(), used.from()) || timesAgree(r.to(), s.Time) {
			wanted[gap.Table] = true
		}
	}

	// r is superseded but is dated later than the snapshot's run. One of the two runs had a wrong
	// clock, so their times cannot be compared.
	if r.superseded && isFuture(r.to(), used.to()) {
		return wanted
	}

	for _, t := range s.Tables {
		runMayBeNewer := t.AsOf.Before(s.Time) && t.AsOf.Before(r.to())
		needsNewer := t.Stale != "" || target.isEnd()
		if runMayBeNewer && needsNewer {
			wanted[t.Name] = true
		}
	}
	return wanted
}

// improve puts the table t, which was read from the named run, into the snapshot. It does so only
// if the snapshot lacks the table, or has an earlier state of the same table.
func (s *Snapshot) improve(t Table, run string) {
	i, found := s.Find(t.Name)
	var cause string
	switch {
	case !found:
		missing := slices.IndexFunc(s.Missing, func(g backup.Gap) bool { return g.Table == t.Name })
		cause = s.Missing[missing].Reason + ", so it comes from run " + run
		s.Missing = slices.Delete(s.Missing, missing, missing+1)
		s.Tables = slices.Insert(s.Tables, i, t)
	case t.id == s.Tables[i].id && t.AsOf.After(s.Tables[i].AsOf):
		cause = s.Tables[i].Stale
	default:
		return
	}

	t.Stale = cause
	if !t.AsOf.Before(s.Time) && timesAgree(t.AsOf, s.Time) {
		t.AsOf = s.Time
		t.Stale = ""
	}
	s.applyTo(&t.Source)
	s.Tables[i] = t
}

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

	// The history tables that remain in end.History are not restored. Their revisions are recorded too, so that a later
	// table of such a name begins above them.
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

// Point identifies a state of an archive that stays the same while the archive grows. An
// interrupted restore uses it to continue with the same rows. A time alone would not identify the
// state, because a later segment can add a scan from before that time. Nor would "the end of the
// archive", because the end moves with each segment.
type Point struct {
	Run      string
	Segments int       // how many of the run's segments are used
	Time     time.Time // the moment to restore, or zero for the end of those segments
}

// String returns RUN/SEGMENTS, or RUN/SEGMENTS/TIME.
func (p Point) String() string {
	text := p.Run + "/" + strconv.Itoa(p.Segments)
	if !p.Time.IsZero() {
		text += "/" + p.Time.UTC().Format(time.RFC3339Nano)
	}
	return text
}

// ParsePoint is the inverse of Point.String.
func ParsePoint(text string) (Point, bool) {
	runName, rest, _ := strings.Cut(text, "/")
	count, at, _ := strings.Cut(rest, "/")
	p := Point{Run: runName}
	// Parse errors are ignored, because p.String() then differs from text below.
	p.Segments, _ = strconv.Atoi(count)
	p.Time, _ = time.Parse(time.RFC3339Nano, at)
	_, isRun := parseRunName(runName)
	return p, isRun && p.Segments > 0 && p.String() == text
}

// Has reports whether the archive has the run and the segments of a point.
func (a *Archive) Has(p Point) bool { return a.runAt(p) != nil }

// runAt returns the point's run, cut down to the point's number of segments. It returns nil if the
// archive lacks the run or those segments.
func (a *Archive) runAt(p Point) *storedRun {
	for _, r := range a.order {
		if r.name == p.Run && len(r.segments) >= p.Segments {
			return r.firstSegments(p.Segments)
		}
	}
	return nil
}

func (r *storedRun) firstSegments(count int) *storedRun {
	shorter := *r
	shorter.segments = r.segments[:count]
	return &shorter
}

// asOfEndOf returns r as it was when the run other ended. It leaves out any later segments, which r
// can have if a second archiver was writing it. It returns nil if no segments are left.
func (r *storedRun) asOfEndOf(other *storedRun) *storedRun {
	count := slices.IndexFunc(r.segments, func(n segmentName) bool { return n.time.After(other.to()) })
	switch {
	case count < 0:
		return r
	case other.follows(r) && isFuture(r.from(), other.to()):
		// Keep all of r if it has no later segment, or if r is known to be the earlier run and only
		// a wrong clock makes it look later.
		return r
	case count == 0:
		return nil
	}
	return r.firstSegments(count)
}

// follows reports whether r's manifest shows that the run other already existed when r began.
func (r *storedRun) follows(other *storedRun) bool {
	_, named := r.manifest.Follows[other.name]
	return named || slices.Contains(r.manifest.Runs, other.name)
}
