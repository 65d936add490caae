package backup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	"tidal/node/api"
	"tidal/node/client"
	"tidal/node/unstable/sleep"
)

// A restore raises a table's revision by revisionStep, and by revisionRate for each second of its source's age. No
// table takes that many revisions in that time. So the new ones are above those that were lost with the table, and
// above those that followed an earlier restore of the same source, also in another cluster.
const (
	revisionStep = 1_000_000_000
	revisionRate = 2_000_000 // at least that of release 0.3.0, a step in 10 minutes
)

// raisedRevision returns the revision at which a table opens whose rows are of a revision and a time, which may be zero.
func raisedRevision(revision int64, of, now time.Time) int64 {
	if of.IsZero() {
		return revision + revisionStep
	}
	return revision + revisionStep + int64(max(now.Sub(of), 0)/time.Second)*revisionRate
}

// historyLoader restores a history table. The table is closed to clients until it has all rows.
type historyLoader struct {
	*loader

	target   api.Export // of the existing table
	complete bool       // it is open, and has the source's rows
	revision int64      // at which load opened it
}

func (l *historyLoader) result() Restored {
	r := l.loader.result()
	r.Revision = l.revision
	return r
}

// check verifies that the table can be created, or that an earlier run has left it as it is.
func (l *historyLoader) check(ctx context.Context, nodes int) error {
	if !l.exists {
		return l.loader.check(ctx, nodes)
	}
	e, err := l.exportTarget(ctx)
	if err != nil {
		return err
	}
	defer e.Close()
	l.target = e.Export
	for _, term := range e.Terms {
		if !hasLease(l.Leases, term.ID) {
			return fmt.Errorf("%w: lease %s is not in the backup", ErrOccupied, term.ID)
		}
	}
	rows := Rows(l.headRows)
	if !e.Closed && e.Revision >= l.Revision+revisionStep {
		rows = l.unexpiredRows(e.Terms) // an earlier run has opened it
	}
	want := newCursor(rows)
	defer want.stop()
	if err = l.matchPrefix(e.Rows, want); err != nil {
		return err
	}
	l.complete = !e.Closed && (l.present > 0 || e.Leases > 0)
	if l.complete && (want.valid || want.err != nil) {
		return cmp.Or(want.err, fmt.Errorf("%w: it is open to clients, and lacks row %q", ErrOccupied, want.row.Key))
	}
	return nil
}

// unexpiredRows returns the source's rows without those whose leases are not among terms.
func (l *historyLoader) unexpiredRows(terms []api.LeaseTerm) Rows {
	return func(yield func(api.Change, error) bool) {
		for row, err := range l.headRows {
			ended := err == nil && row.Head.Lease != 0 && !hasLease(terms, row.Head.Lease)
			if !ended && !yield(row, err) {
				return
			}
		}
	}
}

// exportTarget reads the existing table through the first endpoint that can. Only an export reads a closed table.
func (l *loader) exportTarget(ctx context.Context) (*client.Export, error) {
	for end := time.Now().Add(patience); ; {
		var failed error
		for _, endpoint := range l.cl.Endpoints() {
			e, err := l.cl.ExportWith(ctx, endpoint, l.Name, client.ExportOptions{Revisions: l.History != "", Rate: math.MaxInt32})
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

// headRows yields the source's rows. Those of a replica that had not switched to history yet get a head.
func (l *historyLoader) headRows(yield func(api.Change, error) bool) {
	unswitched := &api.RowHead{Created: max(l.Revision, 1), Modified: max(l.Revision, 1), Writes: 1}
	for row, err := range l.Rows {
		row.Head = cmp.Or(row.Head, unswitched)
		if !yield(row, err) {
			return
		}
	}
}

// load writes what the table lacks, and opens it.
func (l *historyLoader) load(ctx context.Context) error {
	if l.complete {
		return nil
	}
	if err := l.closeTable(ctx); err != nil {
		return err
	}
	for terms := range slices.Chunk(l.Leases, api.MaxChanges) {
		var lines []byte
		for _, term := range terms {
			lines = api.AppendLeaseTerm(lines, term)
		}
		if err := l.cl.Load(ctx, l.Name, lines); err != nil {
			return err
		}
	}
	err := l.inBatches(l.headRows, func(b batch) error { return l.cl.Load(ctx, l.Name, b.lines) })
	if err != nil || l.Closed {
		return err
	}
	// A node tells the time, as one did for the source. The table, or an earlier one of its name, may have come further.
	e, err := l.exportTarget(ctx)
	if err != nil {
		return err
	}
	e.Close()
	l.revision = max(raisedRevision(l.Revision, l.Time, e.Time), e.Revision+revisionStep)
	return l.cl.EndLoad(ctx, l.Name, l.revision)
}

// closeTable creates and closes the table. It gets its history setting only then, or an etcd client that keeps
// reconnecting would find it empty at revision 1.
func (l *historyLoader) closeTable(ctx context.Context) error {
	if err := l.create(ctx); err != nil {
		return err
	}
	err := l.cl.BeginLoad(ctx, l.Name)
	if api.CodeOf(err) == api.CodePreconditionFailed {
		return fmt.Errorf("%w: another client wrote to it during the restore", ErrOccupied)
	}
	if err == nil && l.target.History == "" {
		_, err = l.cl.SetHistory(ctx, l.Name, l.History)
	}
	return err
}
