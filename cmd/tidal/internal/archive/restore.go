package archive

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"tidal/node/api"
	"tidal/node/backup"
)

// lostRevisions is more than a table takes between its last segment and its loss.
const lostRevisions = 1_000_000_000

// ErrNoMoment is wrapped by the error about a time or a version that no run has.
var ErrNoMoment = errors.New("the archive does not have that moment")

// UnreachableError reports that damage hides the target.
type UnreachableError struct {
	Damage *DamageError
	Last   time.Time // the last moment before the damage that can be restored; zero: none
}

func (e *UnreachableError) Error() string { return "the archive is damaged: " + e.Damage.Error() }
func (e *UnreachableError) Unwrap() error { return e.Damage }

// Snapshot is the cluster at a moment, ready for a restore. All of it is verified and on this machine. It must be closed.
type Snapshot struct {
	// Settings has the grants and marks of the moment. Its certificates and revisions are the newest: going back in time must
	// not bring back a revoked key, or a fencing token.
	Settings

	Run     string
	Time    time.Time // zero for a version
	Closed  bool      // the archiver has ended the run, so no segment is missing at its end
	Sources []backup.Source
	Rows    map[string]int64 // of each source
	Missing []backup.Gap
	Stale   []backup.Gap // tables whose changes end before the moment
	Plain   []backup.Gap // tables without history, which are as old as their copies

	files []*backup.File
	rows  *sorter
}

// Close releases the temporary files.
func (s *Snapshot) Close() {
	backup.Chain(s.files).Close()
	s.rows.close()
}

// Prepare reads the cluster at a target. It takes the newest run that has the target, or another one if that is damaged.
func (a *Archive) Prepare(ctx context.Context, target Target, o ReadOptions) (*Snapshot, error) {
	var failure *UnreachableError
	runs := a.runsFor(&target)
	for i, r := range runs {
		reader := &runReader{storedRun: r, o: o}
		s, err := reader.snapshot(ctx, target)
		damage, damaged := errors.AsType[*DamageError](err)
		switch {
		case err == nil:
			if err = a.addEnd(ctx, s, o); err != nil {
				s.Close()
				return nil, err
			}
			return s, nil
		case damaged && i+1 < len(runs):
			o.Warn(fmt.Sprintf("%v; trying run %s", damage, runs[i+1].name))
		case !damaged && !errors.Is(err, errTooEarly):
			return nil, err
		}
		if damaged && (failure == nil || reader.good.After(failure.Last)) {
			failure = &UnreachableError{Damage: damage, Last: reader.good}
		}
	}
	if failure == nil {
		return nil, ErrNoMoment
	}
	for _, r := range a.usable() {
		if !slices.Contains(runs, r) && r.to().After(failure.Last) && !target.isAfter(r.to(), 0) {
			failure.Last = r.to()
		}
	}
	return nil, failure
}

// runsFor returns the runs that may have a target, best first.
func (a *Archive) runsFor(target *Target) []*storedRun {
	runs := a.usable()
	switch {
	case target.Version.Index != 0 || len(runs) == 0:
		return runs
	case target.Time.IsZero():
		// A run that ends earlier would lose writes without a word.
		end := runs[0].to()
		return slices.DeleteFunc(runs, func(r *storedRun) bool { return r.to().Before(end) })
	}
	// A run whose first segments are missing may have had the target.
	runs = slices.DeleteFunc(runs, func(r *storedRun) bool {
		return r.to().Before(target.Time) || r.began.After(target.Time) || (r.segments[0].number == 1 && r.from().After(target.Time))
	})
	slices.SortStableFunc(runs, func(x, y *storedRun) int { return y.began.Compare(x.began) })
	return runs
}

func (r *runReader) snapshot(ctx context.Context, target Target) (*Snapshot, error) {
	f := newFold(target)
	f.rows = &sorter{limit: sortBytes, settled: f.settled}
	s := &Snapshot{Run: r.name, Closed: r.closed(), Rows: map[string]int64{}, rows: f.rows}
	err := r.foldSegments(ctx, f)
	if _, damaged := errors.AsType[*DamageError](err); damaged && !target.Time.IsZero() && !r.good.Before(target.Time) {
		// The damage is after the target. Some lines of that segment may be in the fold.
		s.Close()
		shorter := *r.storedRun
		shorter.segments = shorter.segments[:r.undamaged]
		return (&runReader{storedRun: &shorter, o: r.o}).snapshot(ctx, target)
	}
	if err == nil {
		err = f.rows.spill()
	}
	if err == nil {
		err = r.addSources(ctx, s, f)
	}
	if err != nil {
		s.Close()
		return nil, err
	}
	s.Missing, s.Stale = f.gaps()
	if target.Version.Index == 0 {
		s.Time = target.Time
	}
	if target.Version.Index == 0 && target.Time.IsZero() {
		s.Time = r.good
	}
	return s, nil
}

func (r *runReader) addSources(ctx context.Context, s *Snapshot, f *fold) error {
	tables := slices.DeleteFunc(slices.Collect(maps.Values(f.tables)), func(t *foldedTable) bool {
		return t.copied == nil || (f.target.Version.Index != 0 && !t.reached)
	})
	if len(tables) == 0 && f.target.Version.Index != 0 {
		return errTooEarly
	}
	// Of two tables with one name, the later one has replaced the other.
	slices.SortFunc(tables, func(a, b *foldedTable) int {
		return cmp.Or(strings.Compare(a.start.Name, b.start.Name), cmp.Compare(b.start.ID, a.start.ID))
	})
	tables = slices.CompactFunc(tables, func(a, b *foldedTable) bool { return a.start.Name == b.start.Name })
	s.Settings = f.settings
	opened := map[*tableCopy]map[string]backup.Source{}
	for _, t := range tables {
		if opened[t.copied] == nil {
			sources, err := r.openCopy(ctx, s, t.copied, t.copied == f.copies[0])
			if err != nil {
				return err
			}
			opened[t.copied] = sources
		}
		source, found := opened[t.copied][t.start.Name]
		if !found || (t.start.Revision != 0 && source.Revision != t.start.Revision) {
			return r.damaged(t.copied.Parts[0].Name, errors.New("it lacks table "+t.start.Name))
		}
		if err := s.addSource(ctx, source, t); err != nil {
			return err
		}
	}
	return nil
}

func (r *runReader) openCopy(ctx context.Context, s *Snapshot, c *tableCopy, isBase bool) (map[string]backup.Source, error) {
	file, err := r.readCopy(ctx, c, backup.OpenStream)
	if err != nil {
		r.loseCopy(c, isBase)
		return nil, err
	}
	s.files = append(s.files, file)
	sources, err := backup.Chain{file}.Sources(nil)
	byName := map[string]backup.Source{}
	for _, source := range sources {
		byName[source.Name] = source
	}
	return byName, err
}

// addSource adds a table, whose copy is source. It reads the rows once, to count them and to find their leases.
func (s *Snapshot) addSource(ctx context.Context, source backup.Source, t *foldedTable) error {
	s.Marks.ApplyTo(&source)
	ttls := map[api.LeaseID]int64{}
	for _, term := range source.Leases {
		ttls[term.ID] = term.TTL
	}
	if t.start.Revision == 0 {
		s.Plain = append(s.Plain, backup.Gap{Table: source.Name, Reason: "as of " + timeText(t.start.Time)})
	} else {
		source.History = cmp.Or(s.History[source.Name], source.History)
		source.Rows, source.Revision = backup.Apply(source.Rows, s.changes(t, ttls)), t.through
	}
	used := map[api.LeaseID]bool{}
	for row, err := range source.Rows {
		if err = cmp.Or(err, ctx.Err()); err != nil {
			return err
		}
		s.Rows[source.Name]++
		if row.Head != nil && row.Head.Lease != 0 {
			used[row.Head.Lease] = true
		}
	}
	source.Leases = nil
	for _, id := range slices.Sorted(maps.Keys(used)) {
		source.Leases = append(source.Leases, api.LeaseTerm{ID: id, TTL: ttls[id]})
	}
	s.Sources = append(s.Sources, source)
	return nil
}

// changes returns the changes of a table since its copy, and records the TTLs of their leases.
func (s *Snapshot) changes(t *foldedTable, ttls map[api.LeaseID]int64) backup.Rows {
	return func(yield func(api.Change, error) bool) {
		err := s.rows.each(t.start.ID, t.start.Revision, t.through, func(c api.Change, ttl int64) bool {
			if c.Head != nil && c.Head.Lease != 0 {
				ttls[c.Head.Lease] = ttl
			}
			return yield(c, nil)
		})
		if err != nil {
			yield(api.Change{}, err)
		}
	}
}

func sortGaps(gaps []backup.Gap) []backup.Gap {
	slices.SortFunc(gaps, func(a, b backup.Gap) int { return strings.Compare(a.Table, b.Table) })
	return gaps
}
