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
