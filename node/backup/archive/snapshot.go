package archive

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"strings"
	"time"

	"tidal/node/api"
	"tidal/node/backup"
)

// Snapshot is the cluster at a moment, ready for a restore. All of it is verified and on this
// machine. It must be closed.
type Snapshot struct {
	// Settings holds the grants and table settings as of the restored moment. But the certificates
	// and revisions are the newest in the archive, because going back in time must not revive a
	// revoked key or reuse a fencing token.
	Settings

	Cluster   string // its name
	ClusterID api.ClusterID

	Run    string
	Time   time.Time // zero if the target is a version
	Point  Point     // selects the same rows again later; zero if the target is a version
	Closed bool      // the archiver has ended the run, so no segment is missing at its end
	Doubt  string    // a warning if a wrong clock may have led to the wrong run

	Tables  []Table // sorted by name
	Missing []backup.Gap
	Dropped []Dropped // the tables that were dropped during the run, before the moment

	files   []*backup.File
	sorters []*sorter
}

// Table is a table of a snapshot.
type Table struct {
	backup.Source

	// EstimatedRows is for showing progress. An exact count would need a further pass over the rows.
	EstimatedRows int64

	AsOf  time.Time // the time up to which the table has all writes
	Stale string    // why AsOf is earlier than the manual promises, or ""

	id api.TableID
}

// Close releases the temporary files.
func (s *Snapshot) Close() {
	backup.Chain(s.files).Close()
	for _, rows := range s.sorters {
		rows.close()
	}
}

// Stale returns the tables that lag behind the snapshot's time by more than the manual promises,
// each with the reason.
func (s *Snapshot) Stale() (gaps []backup.Gap) {
	for _, t := range s.Tables {
		if t.Stale != "" {
			gaps = append(gaps, backup.Gap{Table: t.Name, Reason: "as of " + timeText(t.AsOf) + ": " + t.Stale})
		}
	}
	return gaps
}

// Find returns the index of a table in Tables, or the index at which it would be.
func (s *Snapshot) Find(name string) (int, bool) {
	return slices.BinarySearchFunc(s.Tables, name, func(t Table, name string) int { return strings.Compare(t.Name, name) })
}

// snapshot reads the cluster at a target from one run.
func (r *runReader) snapshot(ctx context.Context, target Target) (*Snapshot, error) {
	f := newFold(target, r.manifest.Scans)
	f.rows = &sorter{limit: sortBytes, settled: f.settled}
	s := &Snapshot{Run: r.name, Closed: r.closed(), Time: target.Time, sorters: []*sorter{f.rows}}
	s.Cluster = r.manifest.Cluster
	s.ClusterID = r.manifest.ClusterID
	if target.isEnd() {
		s.Time = r.to()
	}

	err := r.foldSegments(ctx, f)
	if isDamage(err) && !target.Time.IsZero() && !r.lastGoodTime.Before(target.Time) {
		// The damage is after the target, but some lines of the damaged segment may have been
		// applied. Start again with only the undamaged segments.
		s.Close()
		return (&runReader{storedRun: r.firstSegments(r.undamaged), o: r.o, atEdge: r.atEdge}).snapshot(ctx, target)
	}

	if err == nil && r.atEdge {
		err = r.checkEdge(s, f)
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

	for name, reason := range f.uncopied {
		if _, found := s.Find(name); !found && target.has(name) {
			s.Missing = append(s.Missing, backup.Gap{Table: name, Reason: describeCause(reason)})
		}
	}
	sortGaps(s.Missing)
	s.Dropped = listDropped(f.dropped)
	if target.Version.Index == 0 {
		s.Point = Point{Run: r.name, Segments: r.undamaged, Time: target.Time}
	}
	return s, nil
}

// checkEdge handles a target time just before the run's first segment or just after its last one.
// The run may still have tables for such a time, because the base is older than the first segment,
// and a scan is newer than the segment that holds it. It returns errNotInRun if the run has none.
func (r *runReader) checkEdge(s *Snapshot, f *fold) error {
	at := f.target.Time
	if at.After(r.to()) {
		if at.After(f.newest) {
			return errNotInRun
		}
		s.Time = r.to() // tables without such late changes are current only up to the last segment
		return nil
	}
	found := false
	for id, t := range f.tables {
		switch {
		case t.copied == nil:
		case t.start.Time.After(at):
			f.uncopied[t.start.Name] = "the run has it only from " + timeText(t.start.Time)
			delete(f.tables, id)
		default:
			found = true
		}
	}
	if !found {
		return errNotInRun
	}
	return nil
}

func (r *runReader) addSources(ctx context.Context, s *Snapshot, f *fold) error {
	tables := slices.DeleteFunc(slices.Collect(maps.Values(f.tables)), func(t *foldedTable) bool {
		return t.copied == nil || (f.target.Version.Index != 0 && !t.reached)
	})
	if len(tables) == 0 && f.target.Version.Index != 0 {
		return errNotInRun
	}

	// Of two tables with one name, the later one has replaced the other.
	slices.SortFunc(tables, func(a, b *foldedTable) int {
		return cmp.Or(strings.Compare(a.start.Name, b.start.Name), cmp.Compare(b.start.ID, a.start.ID))
	})
	tables = slices.CompactFunc(tables, func(a, b *foldedTable) bool { return a.start.Name == b.start.Name })

	s.Settings = f.settings
	opened, err := r.openCopies(ctx, s, f, tables)
	if err != nil {
		return err
	}

	for _, t := range tables {
		source, found := opened[t.copied][t.start.Name]
		if !found || (t.start.Revision != 0 && source.Revision != t.start.Revision) {
			return r.damaged(t.copied.Parts[0].Name, errors.New("it lacks table "+t.start.Name))
		}
		if err = s.addSource(ctx, source, f, t); err != nil {
			return err
		}
	}
	return nil
}

// storedTable is a table as its copy has it.
type storedTable struct {
	backup.Source

	rowCount int64
}

// openCopies reads the copies from which the given tables start. For each copy, it returns the
// tables in it by name.
func (r *runReader) openCopies(ctx context.Context, s *Snapshot, f *fold, tables []*foldedTable) (map[*tableCopy]map[string]storedTable, error) {
	opened := map[*tableCopy]map[string]storedTable{}
	for _, t := range tables {
		opened[t.copied] = map[string]storedTable{}
	}
	needed := slices.DeleteFunc(slices.Clone(f.copies), func(c *tableCopy) bool { return opened[c] == nil })
	err := r.readCopies(ctx, needed, backup.OpenStream, func(c *tableCopy, file *backup.File) {
		s.files = append(s.files, file)
		sources, _ := backup.Chain{file}.Sources(nil) // addSources reports any table that is missing from the copy
		rowCounts := map[string]int64{}
		for _, table := range file.Tables {
			rowCounts[table.Name] = table.Rows
		}
		for _, source := range sources {
			opened[c][source.Name] = storedTable{Source: source, rowCount: rowCounts[source.Name]}
		}
	})
	return opened, err
}

// addSource adds the table t to the snapshot, by applying its collected changes to its copy.
func (s *Snapshot) addSource(ctx context.Context, copied storedTable, f *fold, t *foldedTable) (err error) {
	source := copied.Source
	s.applyTo(&source)
	ttls := map[api.LeaseID]int64{}
	for _, term := range source.Leases {
		ttls[term.ID] = term.TTL
	}
	source.Rows = backup.Apply(source.Rows, changesOf(f.rows, t, ttls))
	if t.start.Revision != 0 {
		source.Revision = t.through
	}

	if len(source.Leases) > 0 || t.hasLeasedRows {
		if source.Leases, err = leasesOfRows(ctx, source.Rows, ttls); err != nil {
			return err
		}
	}

	asOf, cause := f.age(t, s.Time)
	s.Tables = append(s.Tables, Table{
		Source:        source,
		EstimatedRows: max(copied.rowCount+t.addedRows, 0),
		AsOf:          asOf,
		Stale:         describeCause(cause),
		id:            t.start.ID,
	})
	return nil
}

// leasesOfRows returns the leases that still have a row, sorted by id. Reading the rows completes ttls.
func leasesOfRows(ctx context.Context, rows backup.Rows, ttls map[api.LeaseID]int64) ([]api.LeaseTerm, error) {
	used := map[api.LeaseID]bool{}
	for row, err := range rows {
		if err = cmp.Or(err, ctx.Err()); err != nil {
			return nil, err
		}
		if row.Head != nil && row.Head.Lease != 0 {
			used[row.Head.Lease] = true
		}
	}

	var leases []api.LeaseTerm
	for _, id := range slices.Sorted(maps.Keys(used)) {
		leases = append(leases, api.LeaseTerm{ID: id, TTL: ttls[id]})
	}
	return leases, nil
}

// changesOf returns the changes of a table since its copy, and records the TTLs of their leases.
func changesOf(rows *sorter, t *foldedTable, ttls map[api.LeaseID]int64) backup.Rows {
	return func(yield func(api.Change, error) bool) {
		err := rows.each(t.start.ID, t.skipped, t.through, func(c api.Change, ttl int64) bool {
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
