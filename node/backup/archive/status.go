package archive

import (
	"cmp"
	"errors"
	"maps"
	"slices"
	"strings"
	"time"

	"tidal/node/backup/bucket"
)

// Status describes an archive as far as that is possible without its key.
type Status struct {
	Verdict

	Cluster string      `json:"cluster,omitempty"`
	Periods []Period    `json:"periods"` // the periods that can be restored, the oldest first
	Runs    []RunStatus `json:"runs"`
	// Plain names the tables of the last base that have no history.
	Plain   []string  `json:"without_history,omitempty"`
	Dropped []Dropped `json:"dropped,omitempty"` // only Verify finds them
	// Losses lists the incidents that nobody has acknowledged.
	Losses []Incident `json:"losses,omitempty"`
	// NoScans means that the newest run was written by an archiver of release 0.4.0, which does not
	// scan tables without history. If such a table was created after the base, the archive lacks
	// its writes, whatever Stored says.
	NoScans bool `json:"no_scans,omitempty"`
}

// Dropped names a table that was dropped, and the last moment at which the archive has it.
type Dropped struct {
	Table string    `json:"table"`
	Last  time.Time `json:"last"`
}

// Period is a continuous span of time.
type Period struct {
	From time.Time `json:"from"`
	To   time.Time `json:"to"`
}

// Loss is a period for which the archive lacks a table's changes, because they were compacted
// before they were stored.
type Loss struct {
	Period

	Table string `json:"table"`
}

// RunStatus describes one run.
type RunStatus struct {
	Name     string    `json:"name"`
	From     time.Time `json:"from,omitzero"` // absent while its base is incomplete
	To       time.Time `json:"to,omitzero"`   // the last moment that can be restored, before any damage
	Segments int       `json:"segments"`
	Size     int64     `json:"size"`
	Closed   bool      `json:"closed"`            // no segment is missing at its end
	Partial  bool      `json:"partial,omitempty"` // some table is behind in its last segment
	Damage   string    `json:"damage,omitempty"`
	Losses   []Loss    `json:"gaps,omitempty"` // only Verify finds them
	// Unreadable says why the run could not be checked, for example because it is in cold storage.
	// The run may still be intact.
	Unreadable string   `json:"unreadable,omitempty"`
	Future     bool     `json:"future,omitempty"` // it is dated in the future
	Keys       []string `json:"keys,omitempty"`   // the first characters of its public keys

	stored         time.Time
	oldest         lag
	stalled, fault string
	superseded     bool
}

// Status describes the archive without decrypting anything. It finds damage by comparing the
// manifests and the notes with the names and sizes of the objects.
func (a *Archive) Status() (Status, error) {
	return a.describe(func(*storedRun, *RunStatus) error { return nil })
}

// describe returns the archive's status. It calls check for each run that has segments, the oldest
// first, and check may amend the status of that run.
func (a *Archive) describe(check func(*storedRun, *RunStatus) error) (Status, error) {
	s := Status{Periods: []Period{}, Losses: a.incidents()}
	if len(a.order) > 0 {
		if err := a.order[0].problem; err != nil && !isDamage(err) && !errors.Is(err, bucket.ErrCold) {
			return s, err
		}
	}

	for _, r := range slices.Backward(a.order) {
		run := r.status(a.now)
		if err := check(r, &run); err != nil {
			return s, err
		}
		s.Runs = append(s.Runs, run)
		if run.To.IsZero() || run.Unreadable != "" {
			continue
		}
		s.Cluster = r.manifest.Cluster
		s.Plain = r.manifest.Plain
		s.NoScans = !r.manifest.Scans
		end := run.To
		if isFuture(end, a.now) {
			end = r.credibleEnd(a.now)
		}
		if !end.IsZero() {
			s.Periods = append(s.Periods, Period{run.From, end})
		}
	}

	slices.Reverse(s.Runs)
	s.Verdict = assess(s.Runs)
	for _, r := range a.runs {
		if len(r.segments) == 0 {
			s.Runs = append(s.Runs, r.status(a.now))
		}
	}
	slices.SortFunc(s.Runs, func(x, y RunStatus) int { return strings.Compare(x.Name, y.Name) })
	s.Periods = merged(s.Periods)
	return s, nil
}

func (r *storedRun) status(now time.Time) RunStatus {
	s := RunStatus{
		Name:       r.name,
		Segments:   len(r.segments),
		Closed:     r.closed(),
		Keys:       r.manifest.Keys,
		stalled:    r.note.Stalled,
		fault:      r.note.Fault,
		superseded: r.superseded,
	}
	for _, size := range r.sizes {
		s.Size += size
	}
	if len(r.segments) == 0 {
		return s
	}

	s.Future = isFuture(r.to(), now)
	err := cmp.Or(r.problem, r.cold, r.checkParts())
	for i := 0; i < len(r.segments) && err == nil; i++ {
		if err = r.checkSegment(i); err == nil {
			s.add(r.segments[i], &r.note, now)
		}
	}

	// Some segment has the wrong size, but only Verify can tell which. So no moment of the run
	// counts as restorable.
	if short := r.checkSegmentBytes(); err == nil && short != nil {
		err = short
		s.To = time.Time{}
		s.stored = time.Time{}
	}

	switch {
	case isDamage(err):
		s.Damage = err.Error()
	case err != nil:
		s.Unreadable = err.Error()
	}

	if !r.manifest.Scans && len(r.manifest.Plain) > 0 && s.stored.After(r.began) {
		s.stored = r.began
		s.oldest = lag{Table: r.manifest.Plain[0], Cause: causeOnlyBases}
	}
	return s
}

func (s *RunStatus) add(n segmentName, last *note, now time.Time) {
	if n.number == 1 {
		s.From = n.time
	}
	s.To = n.time
	s.Partial = n.partial
	switch {
	case isFuture(n.time, now):
	case !n.partial:
		s.stored = n.time
		s.oldest = lag{}
	case n.number == last.Segment:
		s.stored = later(s.stored, last.Oldest.Since)
		s.oldest = last.Oldest
	case s.oldest.Cause == "":
		s.oldest.Cause = "a table is behind"
	}
}

// checkParts returns an error if a part of the base is missing or has the wrong size. It also
// checks the table copies that are needed to restore the run's latest state.
func (r *storedRun) checkParts() error {
	for _, p := range r.manifest.Parts {
		if err := r.checkSize(p.Name, p.Size); err != nil {
			return err
		}
	}
	for _, name := range slices.Sorted(maps.Keys(r.note.Copies)) {
		if err := r.checkSize(name, r.note.Copies[name]); err != nil {
			return err
		}
	}
	return nil
}

// merged joins the periods that overlap.
func merged(periods []Period) []Period {
	slices.SortFunc(periods, func(a, b Period) int { return a.From.Compare(b.From) })
	out := periods[:0]
	for _, p := range periods {
		switch last := len(out) - 1; {
		case last < 0 || p.From.After(out[last].To):
			out = append(out, p)
		case p.To.After(out[last].To):
			out[last].To = p.To
		}
	}
	return out
}

// These sentences are part of the archive's format. Segments and notes store them, and both this
// release and earlier ones recognise them by their exact text. Never reword them. To change the
// text that people read, edit describeCause.
const (
	storedNotCopied = "its rows were not copied yet"
	storedNoQuorum  = "it had no quorum"
	storedBacklog   = "the archiver had a backlog"
	storedSmallScan = "it has no history, and was between two scans"
	storedLargeScan = "it has no history and is large, so its scans are paced"
	storedStopped   = "the archiver was stopped before it had scanned the table"

	// These two are prefixes of note.Fault.
	storedBaseFault    = "the next run is overdue: "
	storedSegmentFault = "store a segment: "
)

// No code compares these causes, so they may be reworded.
const (
	causeUnread    = "its changes could not be read: "
	causeOnlyBases = "it has no history, and an archiver of release 0.4.0 stores such a table only in the bases"
)

// describeCause turns the stored reason why a table is behind into text for people. A reason that
// is not one of the constants above is returned unchanged.
func describeCause(stored string) string {
	switch stored {
	case storedNotCopied:
		return "its rows were not copied yet"
	case storedNoQuorum:
		return "it had no quorum"
	case storedBacklog:
		return "the archiver had a backlog of changes to store"
	case storedSmallScan:
		return "it has no history, so its later writes wait for the next scan"
	case storedLargeScan:
		return "it has no history and is large, so its scans are paced by --rate"
	case storedStopped:
		return "the archiver was stopped before it had scanned the table"
	}
	return stored
}

// isBetweenScans reports whether a table is behind only because its next scan is not due yet.
func isBetweenScans(stored string) bool {
	return stored == storedSmallScan || stored == storedLargeScan
}

// concernsOnlyNewObjects reports whether a fault only keeps new objects from being stored, so that
// the run's existing objects can still be trusted.
func concernsOnlyNewObjects(fault string) bool {
	return strings.HasPrefix(fault, storedBaseFault) || strings.HasPrefix(fault, storedSegmentFault)
}

// Verdict says what a restore of the archive's end would give. The status and the archiver's
// metrics both show it.
type Verdict struct {
	// Stored is the time up to which the archive has the writes of all tables. It is absent if a
	// table is not stored at all.
	Stored time.Time `json:"stored,omitzero"`
	// Table names the table that is furthest behind, and so limits Stored. It is absent if all
	// tables have reached the last segment.
	Table string `json:"oldest_table,omitempty"`
	// Cause says why Stored is not later. It is absent if the archiver has reported nothing.
	Cause string `json:"cause,omitempty"`
	// Fault describes a problem that makes the archive unhealthy however recent Stored is: a
	// restore would fail, or the archiver needs help.
	Fault string `json:"fault,omitempty"`
}

// Explanation returns the table and the cause as a phrase, or "".
func (v *Verdict) Explanation() string {
	if v.Table == "" {
		return v.Cause
	}
	if v.Stored.IsZero() {
		return "table " + v.Table + " is not backed up yet: " + v.Cause
	}
	return "table " + v.Table + " is backed up to " + v.Stored.Local().Format(time.DateTime) + ": " + v.Cause
}

// assess returns the verdict on an archive. runs must list its runs that have segments, the newest
// first.
func assess(runs []RunStatus) Verdict {
	if len(runs) == 0 {
		return Verdict{Fault: "no run has a complete base"}
	}

	newest := &runs[0]
	v := Verdict{Stored: newest.stored, Table: newest.oldest.Table, Cause: describeCause(newest.oldest.Cause)}
	for i := range runs {
		r := &runs[i]
		if r.Future && !r.superseded {
			v.Fault = "run " + r.Name + " is dated in the future: a clock was ahead, or this machine's clock is behind"
		}
		// If a table is behind in the newest run, a restore takes it from any run that has a later
		// state of it. So other runs can raise Stored.
		mayFillGaps := newest.Partial && !isFuture(r.To, newest.To)
		if r.Damage == "" && (newest.To.IsZero() || mayFillGaps) {
			v.Stored = later(v.Stored, r.stored)
		}
	}

	if !newest.To.IsZero() && v.Stored.After(newest.To) {
		v.Stored = newest.To
	}

	switch {
	case newest.stalled != "":
		v.Table = ""
		v.Cause = newest.stalled
	case newest.Closed && v.Cause == "":
		v.Cause = "the archiver was stopped"
	}

	switch {
	case newest.Damage != "":
		v.Fault = "the newest run is damaged: " + newest.Damage
	case newest.Unreadable != "":
		v.Fault = "the newest run cannot be read: " + newest.Unreadable
	case v.Fault != "": // keep the fault about a run that is dated in the future
	case newest.fault != "":
		v.Fault = newest.fault
	case v.Stored.IsZero():
		v.Fault = "no segment has all tables: " + v.Explanation()
	}
	return v
}
