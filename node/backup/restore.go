package backup

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"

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
}

// Restored is the result for one table.
type Restored struct {
	Table   string `json:"table"`
	Written int64  `json:"written"` // rows
	Present int64  `json:"present"` // rows that an earlier run had written
}

// Restore creates and fills tables. A table may exist if it is empty or holds exactly the
// first rows of its source, as an interrupted restore leaves it. All tables are checked
// before the first write. A row that another client writes meanwhile is never overwritten.
func Restore(ctx context.Context, cl *client.Client, sources []Source, progress Progress) ([]Restored, error) {
	status, err := cl.FreshStatus(ctx)
	if err != nil {
		return nil, fmt.Errorf("list the tables: %w", err)
	}
	exists := map[string]bool{}
	for _, t := range status.Tables {
		exists[t.Name] = true
	}
	loaders := make([]loader, len(sources))
	for i, s := range sources {
		loaders[i] = loader{Source: s, cl: cl, progress: progress, exists: exists[s.Name]}
		if err := loaders[i].check(ctx, len(status.Members)); err != nil {
			return nil, fmt.Errorf("nothing was written: table %s: %w", s.Name, err)
		}
	}
	results := make([]Restored, len(sources))
	for i := range loaders {
		l := &loaders[i]
		if err := l.load(ctx); err != nil {
			return nil, fmt.Errorf("table %s is incomplete after %d rows: %w", l.Name, l.present+l.written, err)
		}
		results[i] = Restored{Table: l.Name, Written: l.written, Present: l.present}
	}
	return results, nil
}

// loader restores one table.
type loader struct {
	Source

	cl               *client.Client
	progress         Progress
	exists           bool
	rowByRow         bool   // a node of an older release has refused an import
	last             string // highest key in the table
	present, written int64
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
	for row, err := range l.cl.Rows(ctx, l.Name, client.ScanOptions{}) {
		switch {
		case err != nil || want.err != nil:
			return errors.Join(err, want.err)
		case !want.valid || row.Key < want.row.Key:
			return fmt.Errorf("%w: row %q is not in the backup", ErrOccupied, row.Key)
		case row.Key > want.row.Key:
			return fmt.Errorf("%w: it has row %q, but not row %q", ErrOccupied, row.Key, want.row.Key)
		case !bytes.Equal(row.Value, want.row.Value):
			return fmt.Errorf("%w: row %q differs from the backup", ErrOccupied, row.Key)
		}
		l.last = row.Key
		if l.present++; l.present%api.DefaultRows == 0 {
			l.progress.report(l.Name, l.present)
		}
		want.advance()
	}
	return nil
}

// load writes the rows that the table lacks.
func (l *loader) load(ctx context.Context) error {
	if !l.exists {
		if _, _, err := l.cl.PutTable(ctx, l.Name, api.TableSettings{Replicas: l.Replicas}); err != nil {
			return err
		}
	}
	var b batch
	for row, err := range l.Rows {
		if err != nil {
			return err
		}
		if row.Key <= l.last {
			continue
		}
		b = batch{api.AppendChange(b.lines, &row), b.rows + 1, row.Key}
		if b.rows == api.MaxChanges || len(b.lines) >= batchBytes {
			if err := l.write(ctx, b); err != nil {
				return err
			}
			b = batch{}
		}
	}
	if b.rows == 0 {
		return nil
	}
	return l.write(ctx, b)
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
	if err != nil {
		return err
	}
	l.last = b.last
	l.written += b.rows
	l.progress.report(l.Name, l.present+l.written)
	return nil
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
		if slots <- struct{}{}; going.Err() != nil {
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
	if puts.Wait(); done.Load() == int64(len(rows)) {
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
