package backup

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"tidal/node/api"
	"tidal/node/client"
)

// batchBytes is the size at which a restore sends a batch. Even with one more line it is below api.MaxBatch.
const batchBytes = 512 << 10

// concurrentPuts is the number of puts in flight when rows are written one by one. client.Options.Streams
// makes them cheaper.
const concurrentPuts = 256

// ErrOccupied is wrapped by errors about a table that a restore would overwrite.
var ErrOccupied = errors.New("it holds other data")

// Source is a table to restore.
type Source struct {
	Name     string // in the target cluster
	Replicas int    // 0: the default
	Rows     Rows   // read up to twice
	ReadOnly bool   // once it is complete
	Limits   api.TableLimits

	PreferredZones api.Zones

	// History is the setting of a history table, whose rows have heads. Only such a table has the remaining fields.
	History  api.History
	Revision int64
	Time     time.Time       // at which the table had that revision; zero if unknown
	Leases   []api.LeaseTerm // sorted by id
	Closed   bool            // the rows are those of an unfinished restore, so the table stays closed
}

// Restored is the result for one table.
type Restored struct {
	Table   string `json:"table"`
	Written int64  `json:"written"` // rows
	Present int64  `json:"present"` // rows that an earlier run had written
	// Revision is the one at which this run opened a history table.
	Revision int64 `json:"revision,omitempty"`
}

// Restore is RestoreWith without grants.
func Restore(ctx context.Context, cl *client.Client, sources []Source, progress Progress) ([]Restored, error) {
	tables, _, err := RestoreWith(ctx, cl, sources, nil, progress)
	return tables, err
}

// RestoreWith creates and fills tables. A table may exist if it is empty or holds exactly the
// first rows of its source, as an interrupted restore leaves it. All tables are checked
// before the first write. A row that another client writes meanwhile is never overwritten.
//
// A history table keeps the revisions of its rows, and opens at a revision that it never had. The grants in access are
// restored before the rows, for the clients that have none in the target.
func RestoreWith(ctx context.Context, cl *client.Client, sources []Source, access []api.Access, progress Progress) ([]Restored, RestoredAccess, error) {
	return RestoreAfter(ctx, cl, Restoration{Sources: sources, Access: access}, progress, func(context.Context) error { return nil })
}

// Restoration holds the tables and grants that a restore writes.
type Restoration struct {
	Sources  []Source
	Access   []api.Access
	Reached  []api.Reached // of dropped tables
	Defaults api.Defaults
}

// RestoreAfter is RestoreWith that calls first between its checks and its first write. That is the time for
// Certificates.Restore: a revoked key must not read a restored row.
func RestoreAfter(ctx context.Context, cl *client.Client, c Restoration, progress Progress, first func(context.Context) error) ([]Restored, RestoredAccess, error) {
	sources, access := c.Sources, c.Access
	var granted RestoredAccess
	if len(access) > 0 || slices.ContainsFunc(sources, func(s Source) bool { return s.History != "" }) {
		if err := checkLevel(ctx, cl); err != nil {
			return nil, granted, fmt.Errorf("nothing was written: %w", err)
		}
	}
	if err := c.checkMarks(ctx, cl); err != nil {
		return nil, granted, fmt.Errorf("nothing was written: %w", err)
	}
	loaders, err := checkTables(ctx, cl, sources, progress)
	if err == nil {
		err = first(ctx)
	}
	if err == nil {
		err = c.reach(ctx, cl)
	}
	if err != nil {
		return nil, granted, err
	}
	others, own, err := splitAccess(ctx, cl, access)
	if err == nil {
		err = granted.restore(ctx, cl, others)
	}
	if err == nil {
		err = c.closeAccess(ctx, cl)
	}
	if err != nil {
		return nil, granted, err
	}
	results := make([]Restored, len(sources))
	for i, l := range loaders {
		err = l.load(ctx)
		results[i] = l.result()
		if err == nil {
			err = l.finish(ctx)
		}
		if err != nil {
			return nil, granted, fmt.Errorf("table %s is incomplete after %d rows: %w", results[i].Table, results[i].Present+results[i].Written, err)
		}
	}
	if err = c.restoreDefaults(ctx, cl); err == nil {
		err = granted.restore(ctx, cl, own)
	}
	return results, granted, err
}

// tableLoader restores one table.
type tableLoader interface {
	check(ctx context.Context, nodes int) error
	load(ctx context.Context) error
	finish(ctx context.Context) error
	result() Restored
}

// checkTables returns a loader for each source, after it has checked all of their targets.
func checkTables(ctx context.Context, cl *client.Client, sources []Source, progress Progress) ([]tableLoader, error) {
	status, err := cl.FreshStatus(ctx)
	if err != nil {
		return nil, fmt.Errorf("list the tables: %w", err)
	}
	existing := map[string]api.Table{}
	for _, t := range status.Tables {
		existing[t.Name] = t
	}
	loaders := make([]tableLoader, len(sources))
	for i, s := range sources {
		target, exists := existing[s.Name]
		l := &loader{Source: s, cl: cl, progress: progress, exists: exists, own: target.Limits, ownZones: target.PreferredZones, throttled: target.InForce.Reads > 0, frozen: target.ReadOnly}
		loaders[i] = l
		if s.History != "" {
			loaders[i] = &historyLoader{loader: l}
		}
		if err := loaders[i].check(ctx, len(status.Members)); err != nil {
			return nil, fmt.Errorf("nothing was written: table %s: %w", s.Name, err)
		}
	}
	return loaders, nil
}

// loader restores a table without history.
type loader struct {
	Source

	cl               *client.Client
	progress         Progress
	exists           bool
	rowByRow         bool   // a node of an older release has refused an import
	last             string // highest key in the table
	present, written int64

	own       api.TableLimits // of the existing table
	ownZones  api.Zones       // likewise
	throttled bool            // it has a limit of reads
	frozen    bool            // it is read-only
	lifted    bool            // see liftLimits
}

func (l *loader) result() Restored {
	return Restored{Table: l.Name, Written: l.written, Present: l.present}
}

// check verifies that the table can be created, or that its rows are a prefix of the source.
func (l *loader) check(ctx context.Context, nodes int) error {
	if !l.exists {
		if l.Replicas > nodes {
			return &api.Error{Code: api.CodeNotEnoughNodes, Message: fmt.Sprintf("its replicas need %d nodes, and the cluster has %d", l.Replicas, nodes)}
		}
		return nil
	}
	want := newCursor(l.Rows)
	defer want.stop()
	if l.throttled { // no limit holds for an export, which the oldest nodes lack
		e, err := l.exportTarget(ctx)
		if err != nil {
			return err
		}
		defer e.Close()
		return l.matchPrefix(e.Rows, want)
	}
	return l.matchPrefix(func(yield func(api.Change, error) bool) {
		for row, err := range l.cl.Rows(ctx, l.Name, client.ScanOptions{}) {
			if !yield(api.Change{Key: row.Key, Value: row.Value}, err) {
				return
			}
		}
	}, want)
}

// matchPrefix verifies that the rows of the table are the first of want, and moves want past them.
func (l *loader) matchPrefix(have Rows, want *cursor) error {
	for row, err := range have {
		switch {
		case err != nil || want.err != nil:
			return errors.Join(err, want.err)
		case !want.valid || row.Key < want.row.Key:
			return fmt.Errorf("%w: row %q is not in the backup", ErrOccupied, row.Key)
		case row.Key > want.row.Key:
			return fmt.Errorf("%w: it has row %q, but not row %q", ErrOccupied, row.Key, want.row.Key)
		case !row.Same(&want.row):
			return fmt.Errorf("%w: row %q differs from the backup", ErrOccupied, row.Key)
		}
		l.last = row.Key
		l.present++
		if l.present%api.DefaultRows == 0 {
			l.progress.report(l.Name, l.present)
		}
		want.advance()
	}
	if l.frozen && want.valid {
		return &api.Error{Code: api.CodeConflict, Message: "it is read-only", Hint: "`tidal tables read-only " + l.Name + " off` lets it take rows"}
	}
	return nil
}

// load writes the rows that the table lacks.
func (l *loader) load(ctx context.Context) error {
	err := l.create(ctx)
	if err == nil {
		err = l.liftLimits(ctx)
	}
	if err == nil {
		err = l.inBatches(l.Rows, func(b batch) error { return l.write(ctx, b) })
	}
	if err != nil && l.lifted { // the next run would take the lifted limits for the table's own
		_, _ = l.cl.SetLimits(context.WithoutCancel(ctx), l.Name, l.own.Change()) // the first error says more
	}
	return err
}

// create creates the table unless it exists.
func (l *loader) create(ctx context.Context) (err error) {
	if !l.exists {
		_, _, err = l.cl.PutTable(ctx, l.Name, api.TableSettings{Replicas: l.Replicas})
	}
	return err
}

// inBatches passes the rows that the table lacks to write, and counts them.
func (l *loader) inBatches(rows Rows, write func(batch) error) error {
	var b batch
	flush := func() error {
		if err := write(b); err != nil {
			return err
		}
		l.last, l.written, b = b.last, l.written+b.rows, batch{}
		l.progress.report(l.Name, l.present+l.written)
		return nil
	}
	for row, err := range rows {
		if err != nil {
			return err
		}
		if row.Key <= l.last {
			continue
		}
		b = batch{api.AppendChange(b.lines, &row), b.rows + 1, row.Key}
		if b.rows == api.MaxChanges || len(b.lines) >= batchBytes {
			if err := flush(); err != nil {
				return err
			}
		}
	}
	if b.rows == 0 {
		return nil
	}
	return flush()
}

type batch struct {
	lines []byte
	rows  int64
	last  string // key
}

// write appends a batch to the table, unless another client has written to the keys that remain.
func (l *loader) write(ctx context.Context, b batch) error {
	page, err := l.cl.Page(ctx, l.Name, client.ScanOptions{After: l.last, Limit: 1})
	if err != nil {
		return err
	}
	if len(page.Rows) > 0 {
		return occupiedBy(page.Rows[0].Key)
	}
	if !l.rowByRow {
		err = l.importLines(ctx, b.lines)
		l.rowByRow = api.CodeOf(err) == api.CodeNotFound || api.CodeOf(err) == api.CodeBadRequest
	}
	if l.rowByRow {
		err = l.putEach(ctx, b.lines)
	}
	return err
}

func occupiedBy(key string) error {
	return fmt.Errorf("%w: another client wrote row %q during the restore", ErrOccupied, key)
}

// importLines writes rows atomically, unless the table has a row among them.
func (l *loader) importLines(ctx context.Context, lines []byte) error {
	_, err := l.cl.Import(ctx, l.Name, lines)
	if api.CodeOf(err) == api.CodePreconditionFailed {
		return fmt.Errorf("%w: another client wrote to it during the restore: %s", ErrOccupied, api.AsError(err).Message)
	}
	return err
}

// putEach writes rows by conditional puts, which every release has. The puts that have begun are completed even if ctx
// ends, so that the table holds the first rows of the backup without a gap.
func (l *loader) putEach(ctx context.Context, lines []byte) error {
	rows, err := api.ParseChanges(lines, 1)
	if err != nil {
		return err
	}
	var puts sync.WaitGroup
	slots := make(chan struct{}, concurrentPuts)
	going, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	var done atomic.Int64
	for _, row := range rows {
		slots <- struct{}{}
		if going.Err() != nil {
			break
		}
		puts.Go(func() {
			if err := l.put(ctx, &row); err != nil {
				stop(err)
			} else {
				done.Add(1)
			}
			<-slots
		})
	}
	puts.Wait()
	if done.Load() == int64(len(rows)) {
		return nil
	}
	l.written += done.Load() // for the error's count
	return context.Cause(going)
}

// put writes a row unless it exists.
func (l *loader) put(ctx context.Context, row *api.Change) error {
	for {
		_, err := l.cl.Put(context.WithoutCancel(ctx), l.Name, row.Key, row.Value, client.WriteOptions{IfAbsent: true})
		switch code := api.CodeOf(err); {
		case code == api.CodePreconditionFailed:
			return occupiedBy(row.Key)
		case code != api.CodeTooMany || ctx.Err() != nil: // millions of rows fill the dedup cache for some minutes
			return err
		}
	}
}
