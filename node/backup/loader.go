package backup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"sync"
	"time"

	"tidal/node/api"
	"tidal/node/client"
	"tidal/node/kit/plural"
	"tidal/node/kit/sleep"
)

// unnamedRestore is the id in the marks of a Restoration without an ID.
const unnamedRestore = "unnamed"

// loader restores one table, in four steps: it checks, closes, fills and opens it. A restore checks and
// closes all of its tables before it fills the first. It can be interrupted anywhere, because check finds
// out from the table's rows and its mark how far an earlier run has come.
//
// Two things can close a table. The restore mark in the metadata closes a table of either kind from
// its creation until it has its rows and settings. The load of a history
// table closes it too, but only from a moment after its creation.
type loader struct {
	Source

	cl       *client.Client
	cluster  *targetCluster
	pace     *pace // It is nil until the table is filled.
	progress Progress
	id       string    // of the restore
	target   api.Table // zero while the table does not exist

	kept       bool // an earlier run has completed the table, and it belongs to its clients now
	hasAllRows bool // when it was checked
	loaded     bool // it lacks at most its settings and its mark

	last     string // highest key in the table
	present  int64
	written  int64
	revision int64        // at which this run has opened a history table
	position api.Position // of the closed table after the last write; zero: unknown
}

func (l *loader) result() Restored {
	return Restored{Table: l.Name, Written: l.written, Present: l.present, Revision: l.revision, Kept: l.kept}
}

func (l *loader) exists() bool { return l.target.Name != "" }

// completedEarlier reports whether a restore of the same data has opened the table.
func (l *loader) completedEarlier() bool {
	mark := l.target.Restore
	return l.id != unnamedRestore && mark.ID == l.id && !mark.Closed
}

// check verifies that the table can be created, or that the restore would overwrite nothing in it.
func (l *loader) check(ctx context.Context, continues bool) error {
	if !l.exists() {
		if l.Replicas > l.cluster.nodes {
			message := fmt.Sprintf("its replicas need %d nodes, and the cluster has %d", l.Replicas, l.cluster.nodes)
			return &api.Error{Code: api.CodeNotEnoughNodes, Message: message}
		}
		return nil
	}
	if continues && l.completedEarlier() {
		l.kept = true
		return nil
	}
	err := l.checkContent(ctx)
	if l.completedEarlier() && api.CodeOf(err) == api.CodeForbidden { // the restored grants confine this client
		l.kept = true
		return nil
	}
	return err
}

func (l *loader) checkContent(ctx context.Context) error {
	if l.History != "" {
		return l.checkHistory(ctx)
	}
	err := l.checkRows(ctx)
	l.loaded = l.hasAllRows
	return err
}

// lacksRows reports whether this run has to fill the table. An empty history table counts, for the sake of its revision.
func (l *loader) lacksRows() bool { return !l.kept && !l.loaded }

// createClosed creates the table closed, unless it exists.
func (l *loader) createClosed(ctx context.Context) (err error) {
	if l.exists() {
		return nil
	}

	settings := api.TableSettings{Replicas: l.Replicas, History: l.History, Restore: l.id}
	l.target, _, err = l.cl.PutTable(ctx, l.Name, settings)
	if api.CodeOf(err) == api.CodeTableExists { // An application has created it since the check.
		l.target, err = l.cl.Table(ctx, l.Name)
	}
	return err
}

// markClosed closes an existing table, unless this restore has done so.
func (l *loader) markClosed(ctx context.Context) (err error) {
	before := l.target.Restore
	l.target.Restore = api.RestoreMark{ID: l.id, Closed: true}
	if before == l.target.Restore {
		return nil
	}
	// A client may have written since the check. The table is then that client's, and must not stay closed.
	err = l.cl.SetRestoreMark(ctx, l.Name, l.target.Restore)
	if err == nil {
		err = l.checkContent(ctx)
	}
	if err != nil {
		return errors.Join(err, l.cl.SetRestoreMark(context.WithoutCancel(ctx), l.Name, before))
	}
	return nil
}

// fill writes the batches, which have the rows that the table lacks.
func (l *loader) fill(ctx context.Context, batches <-chan batch) error {
	if l.History != "" {
		return l.loadHistory(ctx, batches)
	}
	if err := l.writeBatches(ctx, batches, func(b batch) error { return l.writeClosed(ctx, b) }); err != nil {
		return err
	}

	// markOpen needs the position, and no import has told that of an empty table. Here it delays no other table.
	return l.learnPosition(ctx)
}

// open gives a filled table the settings that it lacks, and opens it.
func (l *loader) open(ctx context.Context) (err error) {
	if l.kept || l.completedEarlier() {
		return nil
	}

	if l.History != "" && !l.loaded && !l.Closed {
		if err = l.endLoad(ctx); err != nil {
			return err
		}
	}
	for _, setting := range tableSettings() {
		if err = setting.restore(ctx, l); err != nil {
			return err
		}
	}
	return l.markOpen(ctx)
}

func (l *loader) markOpen(ctx context.Context) error {
	switch {
	case l.Closed && l.History == "":
		return nil
	case l.Closed: // its load keeps it closed, and an import may continue that load too
		return l.cl.SetRestoreMark(ctx, l.Name, api.RestoreMark{})
	}
	if err := l.learnPosition(ctx); err != nil {
		return err
	}
	return l.cl.SetRestoreMark(ctx, l.Name, api.RestoreMark{ID: l.id, Index: l.position.Index})
}

func (l *loader) learnPosition(ctx context.Context) error {
	if l.position.Index != 0 {
		return nil
	}
	e, err := l.exportTarget(ctx)
	if err != nil {
		return err
	}
	e.Close()
	l.position = e.Position
	return nil
}

// exportTarget reads the existing table through the first endpoint that can. Only an export reads a closed table.
func (l *loader) exportTarget(ctx context.Context) (*client.Export, error) {
	options := client.ExportOptions{Revisions: true, Rate: math.MaxInt32}
	for end := time.Now().Add(patience); ; {
		var failed error
		for _, endpoint := range l.cl.Endpoints() {
			e, err := l.cl.ExportWith(ctx, endpoint, l.Name, options)
			if refusal, ok := errors.AsType[*api.Error](err); err == nil || (ok && refusal.Outcome() == api.OutcomeDone) {
				return e, err
			}
			failed = err
		}
		if time.Now().After(end) || !sleep.For(ctx, roundPause) {
			return nil, cmp.Or(ctx.Err(), failed)
		}
	}
}

// The tables of a restore are filled, and then opened. Three kinds of work overlap:
//
//   - One goroutine reads the sources, one after the other, because they may share a file. It cuts them into batches.
//   - Each table that is being filled has a goroutine that writes its batches, one at a time. So an interrupted
//     table always holds the first rows of its source.
//   - The caller's goroutine opens the filled tables, in the order of the sources.
//
// A large table keeps the reader busy, so only small tables are filled side by side.
//
// A table's pace sets the size of its batches, and holds a batch back while others fill the links between the nodes.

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

// checkRows verifies that the rows of an existing table are a prefix of a source without history.
func (l *loader) checkRows(ctx context.Context) error {
	e, err := l.exportTarget(ctx) // An export reads a closed table, and no limit holds for it.
	if err != nil {
		return err
	}
	defer e.Close()
	if e.Closed && !l.target.Restore.Closed {
		return fmt.Errorf("%w: it has the unfinished import or restore of a history table", ErrOccupied)
	}

	want := newCursor(l.Rows)
	defer want.stop()
	return l.matchPrefix(e.Rows, want)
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
