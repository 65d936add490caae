package backup

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"tidal/node/api"
)

// A restore raises a table's revision by revisionStep, and by revisionRate for each second of its source's age. No
// table takes that many revisions in that time. So the new ones are above those that were lost with the table, and
// above those that followed an earlier restore of the same source, also in another cluster.
const (
	revisionStep = 1_000_000_000
	revisionRate = 2_000_000 // never lower it: tables hold the revisions of earlier restores
)

// raisedRevision returns the revision at which a table opens whose rows are of a revision and a time, which may be zero.
func raisedRevision(revision int64, of, now time.Time) int64 {
	if of.IsZero() {
		return revision + revisionStep
	}
	return revision + revisionStep + int64(max(now.Sub(of), 0)/time.Second)*revisionRate
}

// checkHistory verifies that an existing table is empty, or as an earlier run has left it.
func (l *loader) checkHistory(ctx context.Context) error {
	e, err := l.exportTarget(ctx)
	if err != nil {
		return err
	}
	defer e.Close()
	for _, term := range e.Terms {
		if !hasLease(l.Leases, term.ID) {
			return fmt.Errorf("%w: lease %s is not in the backup", ErrOccupied, term.ID)
		}
	}
	rows := Rows(l.headRows)
	hasJumped := e.Revision >= l.Revision+revisionStep
	if !e.Closed && (hasJumped || l.completedEarlier()) {
		rows = l.unexpiredRows(e.Terms) // an earlier run has opened it
	}
	want := newCursor(rows)
	defer want.stop()
	if err = l.matchPrefix(e.Rows, want); err != nil {
		return err
	}
	if e.Closed {
		return nil
	}
	hasContent := l.present > 0 || e.Leases > 0
	if hasContent && !l.hasAllRows {
		return fmt.Errorf("%w: it is open to clients, and lacks row %q", ErrOccupied, want.row.Key)
	}
	// An empty table is loaded for the sake of its revision, unless an earlier run has done that.
	wasOpened := l.completedEarlier() || (hasJumped && l.target.ReadOnly)
	l.loaded = l.hasAllRows && (hasContent || wasOpened)
	return nil
}

// unexpiredRows returns the source's rows without those whose leases are not among terms.
func (l *loader) unexpiredRows(terms []api.LeaseTerm) Rows {
	return func(yield func(api.Change, error) bool) {
		for row, err := range l.headRows {
			ended := err == nil && row.Head.Lease != 0 && !hasLease(terms, row.Head.Lease)
			if !ended && !yield(row, err) {
				return
			}
		}
	}
}

// headRows yields the source's rows. Those of a replica that had not switched to history yet get a head.
func (l *loader) headRows(yield func(api.Change, error) bool) {
	unswitched := &api.RowHead{Created: max(l.Revision, 1), Modified: max(l.Revision, 1), Writes: 1}
	for row, err := range l.Rows {
		row.Head = cmp.Or(row.Head, unswitched)
		if !yield(row, err) {
			return
		}
	}
}

// loadHistory writes the leases and the rows that a history table lacks.
func (l *loader) loadHistory(ctx context.Context, batches <-chan batch) error {
	if err := l.loadLeases(ctx); err != nil {
		return err
	}
	return l.writeBatches(ctx, batches, func(b batch) error { return l.cl.Load(ctx, l.Name, b.lines) })
}

func (l *loader) loadLeases(ctx context.Context) error {
	for remaining := l.Leases; len(remaining) > 0; {
		var lines []byte
		count := 0
		for count < min(len(remaining), api.MaxChanges) && len(lines) < l.pace.batchSize() {
			lines = api.AppendLeaseTerm(lines, remaining[count])
			count++
		}

		err := l.pace.send(ctx, l.Name, len(lines), func() error { return l.cl.Load(ctx, l.Name, lines) })
		if err != nil {
			return err
		}
		remaining = remaining[count:]
	}
	return nil
}

// endLoad gives a history table a revision that it never had.
func (l *loader) endLoad(ctx context.Context) error {
	// The export has a node's time. The source's time is from a node too, so this machine's clock does not matter.
	// The export also has the highest revision that this table, or a dropped table of its name, has reached.
	e, err := l.exportTarget(ctx)
	if err != nil {
		return err
	}
	e.Close()
	l.revision = max(raisedRevision(l.Revision, l.Time, e.Time), e.Revision+revisionStep)
	return l.cl.EndLoad(ctx, l.Name, l.revision)
}

// beginLoad lets the table take rows with revisions, which also closes it to clients. A table that
// existed before gets its history only then, or an etcd client would find it empty at revision 1.
func (l *loader) beginLoad(ctx context.Context) error {
	err := l.cl.BeginLoad(ctx, l.Name)
	if api.CodeOf(err) == api.CodePreconditionFailed {
		if l.target.Restore.Closed && l.hasAllRows { // an earlier run has ended the load, and left the mark
			l.loaded = true
			return nil
		}
		return fmt.Errorf("%w: another client wrote to it during the restore", ErrOccupied)
	}
	if err != nil {
		return err
	}
	return l.restoreHistory(ctx)
}
