package archive

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"
)

// Status describes an archive as far as that is possible without its key.
type Status struct {
	Cluster string `json:"cluster,omitempty"`
	// Stored is the time up to which the archive has the writes of all history tables. It is absent before the first such segment.
	Stored  time.Time   `json:"stored,omitzero"`
	Periods []Period    `json:"periods"` // that can be restored, oldest first
	Runs    []RunStatus `json:"runs"`
	// Plain names the tables of the last base whose changes no segment has.
	Plain []string `json:"without_history,omitempty"`
}

// Period is a time without a gap.
type Period struct {
	From time.Time `json:"from"`
	To   time.Time `json:"to"`
}

// Loss is a period whose changes a table has compacted before they were stored.
type Loss struct {
	Period

	Table string `json:"table"`
}

// RunStatus describes one run.
type RunStatus struct {
	Name     string    `json:"name"`
	From     time.Time `json:"from,omitzero"` // absent while its base is incomplete
	To       time.Time `json:"to,omitzero"`   // up to any damage
	Segments int       `json:"segments"`
	Size     int64     `json:"size"`
	Closed   bool      `json:"closed"`            // no segment is missing at its end
	Partial  bool      `json:"partial,omitempty"` // some table is behind in its last segment
	Damage   string    `json:"damage,omitempty"`
	Losses   []Loss    `json:"gaps,omitempty"` // only Verify finds them

	stored time.Time
}

// Status reads the manifests, and compares them with the names and sizes of the objects.
func (a *Archive) Status(ctx context.Context) (Status, error) {
	return a.describe(ctx, func(*storedRun, *RunStatus) error { return nil })
}

// describe is Status with a further check of each run that has segments.
func (a *Archive) describe(ctx context.Context, check func(*storedRun, *RunStatus) error) (Status, error) {
	s := Status{Periods: []Period{}}
	for _, r := range a.runs {
		run, m, err := r.status(ctx)
		if err == nil && len(r.segments) > 0 {
			err = check(r, &run)
		}
		if err != nil {
			return s, err
		}
		s.Runs = append(s.Runs, run)
		if run.To.IsZero() {
			continue
		}
		s.Cluster, s.Plain, s.Periods = m.Cluster, m.Plain, append(s.Periods, Period{run.From, run.To})
		if run.stored.After(s.Stored) {
			s.Stored = run.stored
		}
	}
	s.Periods = merged(s.Periods)
	return s, nil
}

func (r *storedRun) status(ctx context.Context) (RunStatus, manifest, error) {
	s := RunStatus{Name: r.name, Segments: len(r.segments), Closed: r.closed()}
	for _, size := range r.sizes {
		s.Size += size
	}
	if len(r.segments) == 0 {
		return s, manifest{}, nil
	}
	m, _, err := r.readManifest(ctx)
	if err == nil {
		err = r.checkParts(m.Parts)
	}
	for i := 0; i < len(r.segments) && err == nil; i++ {
		if err = r.checkNumber(i); err == nil {
			s.add(r.segments[i])
		}
	}
	if damage, ok := errors.AsType[*DamageError](err); ok {
		s.Damage, err = damage.Error(), nil
	}
	return s, m, err
}

func (s *RunStatus) add(n segmentName) {
	if n.number == 1 {
		s.From = n.time
	}
	s.To, s.Partial = n.time, n.partial
	if !n.partial {
		s.stored = n.time
	}
}

func (r *storedRun) checkParts(parts []part) error {
	for _, p := range parts {
		switch size, found := r.sizes[p.Name]; {
		case !found:
			return r.damaged(p.Name, errMissing)
		case size != p.Size:
			return r.damaged(p.Name, fmt.Errorf("it has %d bytes instead of %d", size, p.Size))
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
