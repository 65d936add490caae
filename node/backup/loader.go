package backup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"time"

	"tidal/node/api"
	"tidal/node/client"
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
