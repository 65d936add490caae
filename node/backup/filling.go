package backup

// This file fills the tables of a restore, and opens them. Three kinds of work overlap:
//
//   - One goroutine reads the sources, one after the other, because they may share a file. It cuts them into batches.
//   - Each table that is being filled has a goroutine that writes its batches, one at a time. So an interrupted
//     table always holds the first rows of its source.
//   - The caller's goroutine opens the filled tables, in the order of the sources.
//
// A large table keeps the reader busy, so only small tables are filled side by side.
//
// A table's pace sets the size of its batches, and holds a batch back while others fill the links between the nodes.

import (
	"context"
	"fmt"
	"sync"

	"tidal/node/api"
	"tidal/node/kit/plural"
)

const (
	// largestBatch is the size at which a restore sends a batch on a fast network, about 2 MB. A table waits for one
	// commit at a time, so the largest batch is the fastest. Even with one more line it is within api.MaxBatch.
	largestBatch = api.MaxBatch - api.MaxRowLine

	// concurrentTables is the number of tables on which a restore works at a time. It bounds the memory, because each
	// of them holds one batch.
	concurrentTables = 16
)

// batch holds consecutive rows as the lines of an import, or else the error that has ended their source.
type batch struct {
	lines []byte
	rows  int64
	last  string // key
	err   error
}

// filling is a table whose rows are being written.
type filling struct {
	*loader

	outcome chan error // It gets one value, when the table has all rows or has failed.
}

// fillAndOpenTables returns the results of the tables that it has opened. Up to concurrentTables are being
// filled or wait for their turn to open.
func fillAndOpenTables(ctx context.Context, loaders []*loader, paces *paces) ([]Restored, error) {
	var workers sync.WaitGroup
	defer workers.Wait()
	working, stop := context.WithCancel(ctx)
	defer stop()

	fillings := make(chan filling, concurrentTables-1)
	workers.Go(func() { beginFillings(working, loaders, paces, fillings, &workers) })

	results := []Restored{}
	for f := range fillings {
		err := <-f.outcome
		if err == nil {
			err = f.open(ctx)
		}
		if err != nil {
			return results, f.incomplete(ctx, err)
		}
		results = append(results, f.result())
	}

	if len(results) < len(loaders) {
		return results, loaders[len(results)].incomplete(ctx, ctx.Err())
	}
	return results, nil
}

func (l *loader) incomplete(ctx context.Context, cause error) error {
	// The error of a request that was interrupted would read like the fault of a node.
	if ctx.Err() != nil {
		cause = fmt.Errorf("the restore was interrupted (%w)", ctx.Err())
	}
	return fmt.Errorf("table %s is incomplete after %s: %w", l.Name, plural.Count(l.present+l.written, "row"), cause)
}

// beginFillings starts the writer of each table once fillings has room for it, and then reads that table's source.
func beginFillings(ctx context.Context, loaders []*loader, paces *paces, fillings chan<- filling, workers *sync.WaitGroup) {
	defer close(fillings)

	for _, l := range loaders {
		f := filling{loader: l, outcome: make(chan error, 1)}
		if !send(ctx, fillings, f) {
			return
		}
		if !l.lacksRows() {
			f.outcome <- nil
			continue
		}

		rows := l.Rows
		if l.History != "" {
			rows = l.headRows
		}
		lastPresentKey := l.last
		l.pace = paces.of(&l.target)

		batches := make(chan batch)
		workers.Go(func() { f.outcome <- l.fill(ctx, batches) })
		readBatches(ctx, rows, lastPresentKey, l.pace, batches)
		close(batches)
	}
}

// readBatches sends the rows whose keys are above after. It returns early if ctx ends.
func readBatches(ctx context.Context, rows Rows, after string, pace *pace, batches chan<- batch) {
	var next batch
	for row, err := range rows {
		if err != nil {
			send(ctx, batches, batch{err: err})
			return
		}
		if row.Key <= after {
			continue
		}

		next.lines = api.AppendChange(next.lines, &row)
		next.rows++
		next.last = row.Key
		if next.rows < api.MaxChanges && len(next.lines) < min(pace.batchSize(), largestBatch) {
			continue
		}

		if !send(ctx, batches, next) {
			return
		}
		next = batch{lines: make([]byte, 0, cap(next.lines))}
	}

	if next.rows > 0 {
		send(ctx, batches, next)
	}
}

// writeBatches passes each batch to write, and counts its rows.
func (l *loader) writeBatches(ctx context.Context, batches <-chan batch, write func(batch) error) error {
	for b := range batches {
		if b.err != nil {
			return b.err
		}
		if err := l.pace.send(ctx, l.Name, len(b.lines), func() error { return write(b) }); err != nil {
			return err
		}

		l.last = b.last
		l.written += b.rows
		l.progress.report(l.Name, l.present+l.written)
	}

	// The batches also end when the reader is interrupted, and the table must not open then.
	return ctx.Err()
}

// send reports whether it has sent the value before ctx ended.
func send[Value batch | filling](ctx context.Context, to chan<- Value, value Value) bool {
	select {
	case to <- value:
		return true
	case <-ctx.Done():
		return false
	}
}
