package backup

import (
	"context"
	"errors"
	"fmt"

	"tidal/node/api"
)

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
