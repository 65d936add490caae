package archive

import (
	"cmp"
	"errors"
	"fmt"
	"time"

	"tidal/node/api"
	"tidal/node/backup"
)

// hintAge bounds the age of the hint that a table is idle. A segment may lack the writes of so long before its time.
const hintAge = 5 * time.Second

// errTooEarly reports that a run begins after the wanted version.
var errTooEarly = errors.New("the run begins after the version")

// Target selects a moment and tables. The zero value is all tables at the archive's end.
type Target struct {
	Time time.Time
	// Version excludes Time, and needs a selection of one table. Its table may be 0, for whichever has that name.
	Version api.Version
	Has     func(table string) bool // nil: all tables
}

func (t *Target) has(table string) bool { return t.Has == nil || t.Has(table) }

// isAfter reports whether a time, or a table's revision of that time, is later than the target.
func (t *Target) isAfter(at time.Time, revision int64) bool {
	if t.Version.Index != 0 {
		return uint64(revision) > t.Version.Index
	}
	return !t.Time.IsZero() && at.After(t.Time)
}

// foldedTable is the state of one table while the segments are read.
type foldedTable struct {
	start  copiedTable
	copied *tableCopy // that has the table at start; nil: the table is not part of the result

	last     int64 // revision that the segments have begun
	complete bool  // they have all of it

	through int64     // the last revision of the result
	asOf    time.Time // up to which the result has the table's writes
	ended   bool      // no later change belongs to the result
	reached bool      // the result has every change up to the target
	problem string    // why it may not
}

// fold applies the lines of a run's segments, and finds the tables at a target.
type fold struct {
	target Target
	rows   *sorter // nil: the changes are only checked

	tables   map[api.TableID]*foldedTable
	copies   []*tableCopy
	settings Settings
	time     time.Time         // of the current segment
	behind   map[string]string // reasons, in the current segment
	listed   time.Time         // of the last list of tables before the current segment
	uncopied map[string]string // tables that may have existed at the target without a copy
	losses   []Loss

	current *foldedTable
	ttl     api.LeaseTerm
}

func newFold(target Target) *fold {
	return &fold{target: target, tables: map[api.TableID]*foldedTable{}, uncopied: map[string]string{}}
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
				t.asOf = h.Idle
			}
		}
	}
	f.time, f.behind, f.current = h.Time, map[string]string{}, nil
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
		if f.current == nil || f.current.last == 0 {
			return fmt.Errorf("it changes table %s, of which the run has no copy with history", l.Table)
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
		if t.last != 0 {
			f.losses = append(f.losses, Loss{Table: start.Name, Period: Period{From: t.asOf, To: start.Time}})
		}
		t.last, t.complete = start.Revision, true
		wanted := f.target.has(start.Name) && (f.target.Version.Table == 0 || f.target.Version.Table == start.ID)
		// A base is older than the run's first moment, unless the nodes' clocks differ.
		after := f.target.isAfter(start.Time, start.Revision) && (!isBase || f.target.Version.Index != 0)
		switch {
		case !wanted:
		case after && isBase:
			return errTooEarly
		case after && t.start.Revision == 0:
			t.ended = true
		case after && !t.ended:
			t.ended, t.problem = true, "its later changes were compacted before they were stored"
		case !after && !t.reached:
			*t = foldedTable{start: start, copied: c, last: start.Revision, complete: true, through: start.Revision, asOf: start.Time}
			t.checkVersion(&f.target)
		}
	}
	return nil
}

// checkVersion ends a table that has got to the target's version.
func (t *foldedTable) checkVersion(target *Target) {
	if target.Version.Index != 0 && uint64(t.through) == target.Version.Index {
		t.ended, t.reached = true, true
	}
}

func (f *fold) drop(id api.TableID) {
	t := f.tables[id]
	switch {
	case t == nil || t.reached:
	case f.segmentIsAfter():
		t.ended, t.problem = true, cmp.Or(t.problem, "it was dropped before "+timeText(f.time)+", and its last changes may be missing")
	default:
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
	if r.Number == t.last && !t.complete {
		return nil
	}
	if r.Number != t.last+1 {
		return fmt.Errorf("revision %d of table %s follows revision %d", r.Number, t.start.Name, t.last)
	}
	f.endRevision(t)
	t.last, t.complete = r.Number, false
	switch {
	case t.ended:
	case f.target.isAfter(r.Time, r.Number):
		t.ended, t.reached = true, true
	case r.Time.After(t.asOf):
		t.asOf = r.Time
	}
	return nil
}

func (f *fold) endRevision(t *foldedTable) {
	t.complete = true
	if !t.ended {
		t.through = t.last
		t.checkVersion(&f.target)
	}
}

func (f *fold) addRow(t *foldedTable, row *api.Change) error {
	switch {
	case t.complete, row.Head != nil && row.Head.Modified != t.last:
		return fmt.Errorf("a row of table %s is outside its revision", t.start.Name)
	case row.Head != nil && row.Head.Lease != 0 && row.Head.Lease != f.ttl.ID:
		return fmt.Errorf("a row of table %s lacks its lease", t.start.Name)
	case t.ended || f.rows == nil:
		return nil
	}
	return f.rows.add(t.start.ID, t.last, f.ttl.TTL, row)
}

// endSegment records how far the tables have got. It reports whether the later segments cannot change the result.
func (f *fold) endSegment() (done bool) {
	done = f.target.isAfter(f.time.Add(-hintAge), 0)
	known, reached := map[string]bool{}, false
	for _, t := range f.tables {
		known[t.start.Name] = known[t.start.Name] || t.copied != nil
		reached = reached || t.reached
		if t.ended || t.last == 0 {
			continue
		}
		t.problem = f.behind[t.start.Name]
		switch {
		case t.problem == "":
			t.asOf = f.time
		case t.asOf.Before(f.target.Time):
			done = false
		}
	}
	f.noteUncopied()
	if f.target.Version.Index != 0 {
		return reached
	}
	for name := range f.uncopied { // its copy may be older than the target, and announced later
		done = done && (known[name] || !f.target.has(name) || f.behind[name] == "")
	}
	return done
}

// noteUncopied records the tables that are behind at the target. One that is first listed just after it may be older.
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

func timeText(t time.Time) string { return t.UTC().Format("2006-01-02T15:04:05.000Z") }

// gaps returns the selected tables that the result lacks, and those that it has only in an earlier state.
func (f *fold) gaps() (missing, stale []backup.Gap) {
	known := map[string]bool{}
	for _, t := range f.tables {
		if t.copied == nil {
			continue
		}
		known[t.start.Name] = true
		if !t.reached && t.problem != "" && (f.target.Time.IsZero() || t.asOf.Before(f.target.Time)) {
			stale = append(stale, backup.Gap{Table: t.start.Name, Reason: "as of " + timeText(t.asOf) + ": " + t.problem})
		}
	}
	for name, reason := range f.uncopied {
		if !known[name] && f.target.has(name) {
			missing = append(missing, backup.Gap{Table: name, Reason: reason})
		}
	}
	return sortGaps(missing), sortGaps(stale)
}
