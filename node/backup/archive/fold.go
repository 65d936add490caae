package archive

import (
	"cmp"
	"errors"
	"fmt"
	"time"

	"tidal/node/api"
)

// hintAge is the maximum age of an owner's report that a table is idle. The archiver skips idle
// tables, so a segment may lack the writes of the last hintAge before its timestamp.
const hintAge = 5 * time.Second

// errNotInRun reports that a run turns out not to have the target.
var errNotInRun = errors.New("the run does not have the target")

// Target selects a moment and tables. The zero value is all tables at the archive's end.
type Target struct {
	Time time.Time
	// Version selects a version instead of a time, and requires that Has selects a single table. If
	// its table id is 0, it applies to whichever table has the selected name.
	Version api.Version
	Has     func(table string) bool // selects tables by name; nil selects all
	// Point, unless it is zero, selects the run and the segments to read. Point.Time is then used
	// instead of Time.
	Point Point
}

func (t *Target) has(table string) bool { return t.Has == nil || t.Has(table) }

func (t *Target) isEnd() bool { return t.Time.IsZero() && t.Version.Index == 0 }

// isAfter reports whether a change with the given time and revision comes after the target. It
// compares the revisions if the target is a version, and the times otherwise.
func (t *Target) isAfter(at time.Time, revision int64) bool {
	if t.Version.Index != 0 {
		return uint64(revision) > t.Version.Index
	}
	return !t.Time.IsZero() && at.After(t.Time)
}

// foldedTable is the state of one table while the segments are read.
type foldedTable struct {
	start copiedTable
	// copied is the copy to which the table's changes are applied. It is nil if the table is not
	// part of the result.
	copied *tableCopy

	last     int64 // the latest revision seen in the segments
	complete bool  // all rows of that revision have been read
	// history means that the table had history in its last copy. Otherwise each of its revisions
	// stands for a scan.
	history bool
	readAt  time.Time // the time of the latest scan, for a table without history

	// skipped is the number of records that the sorter had received when the fold reached this
	// table's copy. The table ignores those records, because the copy replaces them.
	skipped uint64
	through int64     // the last revision of the result
	asOf    time.Time // the time up to which the result has the table's writes
	ended   bool      // no later change belongs to the result
	reached bool      // the result has every change up to the target
	problem string    // why the result may lack changes

	// These two describe the changes since the copy, of which the last few may not belong to the result.
	addedRows     int64 // less the deleted ones
	hasLeasedRows bool
}

// tableKey identifies a table by id and name, because a dropped table's name can be used again.
type tableKey struct {
	id   api.TableID
	name string
}

// fold replays the segments of a run, line by line, to find the state of each table at a target.
// For each table it picks the last copy before the target, and passes the changes between that copy
// and the target to a sorter.
type fold struct {
	target Target
	scans  bool    // see manifest.Scans
	rows   *sorter // receives the changes; if it is nil, they are only checked

	tables   map[api.TableID]*foldedTable
	copies   []*tableCopy
	settings Settings
	time     time.Time         // the time of the current segment
	behind   map[string]string // why each table is behind in the current segment
	listed   time.Time         // when the tables were last listed before the current segment
	// uncopied lists the tables that may have existed at the target but may have no copy yet, each
	// with the reason.
	uncopied map[string]string
	losses   []Loss
	dropped  map[tableKey]time.Time // the last moments of the tables that were dropped before the target
	newest   time.Time              // the time of the newest change read so far

	current *foldedTable
	ttl     api.LeaseTerm
}

func newFold(target Target, scans bool) *fold {
	return &fold{
		target:   target,
		scans:    scans,
		dropped:  map[tableKey]time.Time{},
		tables:   map[api.TableID]*foldedTable{},
		uncopied: map[string]string{},
	}
}

// settled implements sorter.settled.
func (f *fold) settled(id api.TableID) int64 {
	if t := f.tables[id]; t != nil {
		return t.through
	}
	return 0
}

func (f *fold) beginSegment(h *header) {
	f.listed = f.time
	if h.Idle.After(f.listed) {
		f.listed = h.Idle
		for _, t := range f.tables {
			if !t.ended && t.problem == "" {
				t.asOf = later(t.asOf, h.Idle)
			}
		}
	}
	f.time = h.Time
	f.behind = map[string]string{}
	f.current = nil
}

// segmentIsAfter reports whether the current segment is later than the target.
func (f *fold) segmentIsAfter() bool { return f.target.isAfter(f.time, 0) }

func (f *fold) apply(l *line) error {
	switch {
	case l.Settings != nil && (!f.segmentIsAfter() || len(f.copies) == 0):
		f.settings = *l.Settings
	case l.Settings != nil:
	case l.Copy != nil:
		return f.addCopy(l.Copy)
	case l.Behind != nil:
		f.behind[l.Behind.Table] = l.Behind.Reason
	case l.Dropped != 0:
		f.drop(l.Dropped)
	case l.Table != 0:
		f.current = f.tables[l.Table]
		if f.current == nil {
			return fmt.Errorf("it changes table %s, of which the run has no copy", l.Table)
		}
	case f.current == nil:
		return errors.New("a change precedes its table")
	default:
		return f.change(f.current, l)
	}
	return nil
}

func (f *fold) addCopy(c *tableCopy) error {
	isBase := len(f.copies) == 0
	f.copies = append(f.copies, c)
	for _, start := range c.Tables {
		t := f.tables[start.ID]
		if t == nil {
			t = &foldedTable{start: start, ended: true}
			f.tables[start.ID] = t
		}

		// If a history table's copy does not begin where its changes end, the revisions in between are in no segment.
		if t.history && t.last != start.Revision {
			f.losses = append(f.losses, Loss{Table: start.Name, Period: Period{From: t.asOf, To: start.Time}})
		}
		t.last = start.Revision
		t.complete = true
		t.history = start.Revision != 0

		matchesID := f.target.Version.Table == 0 || f.target.Version.Table == start.ID
		wanted := f.target.has(start.Name) && matchesID
		// If the target is a time, never treat the base as later than the target here. The base is
		// taken before the run's first segment, so it can seem later than a time within the
		// segments only if clocks differ. checkEdge handles a target before the first segment.
		after := f.target.isAfter(start.Time, start.Revision) && (!isBase || f.target.Version.Index != 0)
		switch {
		case !wanted:
		case after && isBase:
			return errNotInRun
		case after && t.start.Revision == 0:
			t.ended = true
		case after && !t.ended:
			t.ended = true
			t.problem = "its later changes were compacted before they were stored"
		case !after && !t.reached:
			f.startAt(t, c, start)
		}
	}
	return nil
}

// startAt sets the starting point of table t to the copy c, and discards the changes collected for
// t so far. start is the table's entry in c.
func (f *fold) startAt(t *foldedTable, c *tableCopy, start copiedTable) {
	*t = foldedTable{
		start:    start,
		copied:   c,
		last:     start.Revision,
		complete: true,
		history:  t.history,
		through:  start.Revision,
		asOf:     start.Time,
	}
	if f.rows != nil {
		t.skipped = f.rows.count
	}
	t.ended = !t.history && (!f.scans || f.target.Version.Index != 0)
	t.checkVersion(&f.target)
}

// checkVersion marks the table as finished if it has reached the target's version.
func (t *foldedTable) checkVersion(target *Target) {
	if target.Version.Index != 0 && uint64(t.through) == target.Version.Index {
		t.ended = true
		t.reached = true
	}
}

func (f *fold) drop(id api.TableID) {
	t := f.tables[id]
	switch {
	case t == nil || t.reached:
	case f.segmentIsAfter() && t.ended && f.scans:
	case f.segmentIsAfter():
		t.ended = true
		t.problem = cmp.Or(t.problem, "it was dropped before "+timeText(f.time)+", and its last changes may be missing")
	default:
		if t.copied != nil {
			f.dropped[tableKey{id, t.start.Name}] = t.asOf
		}
		delete(f.tables, id)
	}
}

// change applies a line about the current table.
func (f *fold) change(t *foldedTable, l *line) error {
	switch {
	case l.Revision != nil:
		return f.beginRevision(t, l.Revision)
	case l.Through == t.last:
		f.endRevision(t)
	case l.Through != 0 && l.Through != t.last-1:
		return fmt.Errorf("table %s is said to be at revision %d, and its changes end at %d", t.start.Name, l.Through, t.last)
	case l.Lease != nil:
		f.ttl = *l.Lease
	case l.Row != nil:
		return f.addRow(t, l.Row)
	}
	return nil
}

func (f *fold) beginRevision(t *foldedTable, r *revision) error {
	// A revision that a page or a segment has cut off continues under the same number.
	if r.Number == t.last && !t.complete {
		return nil
	}
	if r.Number != t.last+1 {
		return fmt.Errorf("revision %d of table %s follows revision %d", r.Number, t.start.Name, t.last)
	}

	f.endRevision(t)
	t.last = r.Number
	t.complete = false
	switch after := f.target.isAfter(r.Time, r.Number); {
	case t.ended:
	case after && !t.history:
		t.ended = true
	case after && r.Inexact && f.target.Version.Index == 0:
		t.ended = true
		t.problem = "a wrong clock has dated its next change"
	case after:
		t.ended = true
		t.reached = true
	case !t.history:
		t.readAt = r.Time
	case !r.Inexact:
		t.asOf = later(t.asOf, r.Time)
	}
	f.newest = later(f.newest, r.Time)
	return nil
}

func (f *fold) endRevision(t *foldedTable) {
	t.complete = true
	if !t.ended {
		t.through = t.last
		t.asOf = later(t.asOf, t.readAt)
		t.checkVersion(&f.target)
	}
}

func (f *fold) addRow(t *foldedTable, row *api.Change) error {
	switch {
	case !row.Delete && t.history != (row.Head != nil):
		return fmt.Errorf("a row of table %s is of the other kind of table", t.start.Name)
	case t.complete, row.Head != nil && row.Head.Modified != t.last:
		return fmt.Errorf("a row of table %s is outside its revision", t.start.Name)
	case row.Head != nil && row.Head.Lease != 0 && row.Head.Lease != f.ttl.ID:
		return fmt.Errorf("a row of table %s lacks its lease", t.start.Name)
	case t.ended || f.rows == nil:
		return nil
	}

	t.noteChange(row)
	return f.rows.add(t.start.ID, t.last, f.ttl.TTL, row)
}

// noteChange updates the estimate of the added rows, and notes rows with leases. In a table without history it cannot
// tell a new row from a changed one, so it counts only the deletions there.
func (t *foldedTable) noteChange(row *api.Change) {
	if row.Delete {
		t.addedRows--
	}
	if row.Head != nil && row.Head.Writes == 1 {
		t.addedRows++
	}
	if row.Head != nil && row.Head.Lease != 0 {
		t.hasLeasedRows = true
	}
}

// endSegment records the time that each table has reached with the current segment. It returns true
// if no later segment can change the result.
func (f *fold) endSegment() (done bool) {
	// A write from before the target can be in a segment up to hintAge after it, so the fold reads that far.
	done = f.target.isAfter(f.time.Add(-hintAge), 0)
	known := map[string]bool{}
	reached := false
	for _, t := range f.tables {
		known[t.start.Name] = known[t.start.Name] || t.copied != nil
		reached = reached || t.reached
		if t.ended {
			continue
		}
		t.problem = f.behind[t.start.Name]
		switch {
		case t.problem == "":
			t.asOf = later(t.asOf, f.time)
		case t.asOf.Before(f.target.Time):
			done = false
		}
	}

	f.noteUncopied()
	if f.target.Version.Index != 0 {
		return reached
	}

	// Keep reading while a wanted table lacks a copy. A later segment may announce a copy that was
	// taken before the target.
	for name := range f.uncopied {
		awaitsCopy := !known[name] && f.behind[name] != ""
		if done && awaitsCopy && f.target.has(name) {
			done = false
		}
	}
	return done
}

// noteUncopied records the tables that are behind at the target. It includes tables that first
// appear just after the target, because they may have been created before it.
func (f *fold) noteUncopied() {
	switch {
	case !f.segmentIsAfter():
		f.uncopied = f.behind
	case f.listed.Before(f.target.Time):
		for name := range f.behind {
			f.uncopied[name] = cmp.Or(f.uncopied[name], "it may have existed: it was created between "+timeText(f.listed)+" and "+timeText(f.time))
		}
	}
}

// existing returns the tables of the result, with the times up to which it has their writes.
func (f *fold) existing() map[tableKey]time.Time {
	all := map[tableKey]time.Time{}
	for id, t := range f.tables {
		all[tableKey{id, t.start.Name}] = t.asOf
	}
	return all
}

// age returns asOf, the time up to which the result has the writes of table t. If asOf lags behind
// the requested moment by more than the manual promises, cause says why. The caller passes a zero
// moment if the target is a version.
func (f *fold) age(t *foldedTable, moment time.Time) (asOf time.Time, cause string) {
	switch {
	case moment.IsZero():
		return t.asOf, ""
	case t.reached, !t.asOf.Before(moment):
		return moment, ""
	case t.start.Revision != 0, t.problem != "" && !isBetweenScans(t.problem):
		return t.asOf, cmp.Or(t.problem, "no run has its later changes")
	case moment.Sub(t.asOf) <= smallLag:
		return t.asOf, ""
	case !f.scans:
		return t.asOf, causeOnlyBases
	}
	return t.asOf, cmp.Or(t.problem, storedSmallScan)
}
