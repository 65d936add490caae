package backup

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"

	"tidal/node/api"
	"tidal/node/client"
)

// concurrentPuts is the number of puts in flight when rows are written one by one. client.Options.Streams
// makes them cheaper.
const concurrentPuts = 256

// checkRows verifies that the rows of an existing table are a prefix of a source without history.
func (l *loader) checkRows(ctx context.Context) error {
	want := newCursor(l.Rows)
	defer want.stop()
	// An export reads a closed table, and no limit holds for it. The oldest nodes lack it, though.
	if l.cluster.closesTables() || l.target.InForce.Reads > 0 {
		e, err := l.exportTarget(ctx)
		if err != nil {
			return err
		}
		defer e.Close()
		if e.Closed && !l.target.Restore.Closed {
			return fmt.Errorf("%w: it has the unfinished import or restore of a history table", ErrOccupied)
		}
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
	l.last = ""
	l.present = 0
	for row, err := range have {
		if l.History == "" {
			row.Head = nil // the target may be a history table all the same
		}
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
	if l.target.ReadOnly && want.valid {
		return &api.Error{Code: api.CodeConflict, Message: "it is read-only", Hint: "`tidal tables read-only " + l.Name + " off` lets it take rows"}
	}
	l.hasAllRows = !want.valid
	return want.err
}

// loadRows writes the rows that a table without history lacks.
func (l *loader) loadRows(ctx context.Context, batches <-chan batch) error {
	if l.target.Restore.Closed { // neither clients nor limits are in the way
		return l.writeBatches(ctx, batches, func(b batch) error { return l.writeClosed(ctx, b) })
	}
	err := l.createOpen(ctx)
	if err == nil {
		err = l.liftLimits(ctx)
	}
	if err == nil {
		err = l.writeBatches(ctx, batches, func(b batch) error { return l.write(ctx, b) })
	}
	if err != nil && l.lifted { // the next run would take the lifted limits for the table's own
		_, _ = l.cl.SetLimits(context.WithoutCancel(ctx), l.Name, l.target.Limits.Change()) // the first error says more
	}
	return err
}

// liftLimits keeps the limits of the target from refusing the rows of the table.
func (l *loader) liftLimits(ctx context.Context) error {
	t, err := l.cl.Table(ctx, l.Name)
	if err != nil || t.InForce.Size+t.InForce.Writes+t.InForce.Reads == 0 {
		return err
	}
	l.lifted = true
	none := new(api.NoLimit)
	_, err = l.cl.SetLimits(ctx, l.Name, api.LimitsChange{Size: none, Writes: none, Reads: none})
	return err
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
		_, err = l.cl.Import(ctx, l.Name, b.lines)
		err = explainImport(err)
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

// writeClosed appends a batch to a closed table.
func (l *loader) writeClosed(ctx context.Context, b batch) error {
	err := l.learnPosition(ctx)
	if err == nil {
		l.position, err = l.cl.ImportAfter(ctx, l.Name, b.lines, l.position)
	}
	return explainImport(err)
}

// explainImport returns ErrOccupied for an import that has found a row among its keys.
func explainImport(err error) error {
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
