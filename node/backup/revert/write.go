package revert

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"tidal/node/api"
	"tidal/node/client"
	"tidal/node/kit/inflight"
)

// partBytes is the most JSON of one transaction's conditions and operations.
const partBytes = api.MaxBatch - 1<<10

// maxConflicts is the number of conflicts in a row after which a transaction is halved. A smaller one meets fewer writers.
const maxConflicts = 3

// ErrChanged reports that another client has changed a row since the comparison.
var ErrChanged = errors.New("a row has changed since the difference was shown")

// Parts divides differences among the fewest transactions that can take them.
type Parts struct {
	Count int // of the transactions so far

	rows, bytes int    // of the last one
	encoded     []byte // buffer in which a difference is measured
}

// Bytes returns the size of the last transaction.
func (p *Parts) Bytes() int { return p.bytes }

// Add adds a difference that is not skipped, and reports whether it begins a transaction.
func (p *Parts) Add(d *Difference) (begins bool) {
	p.encoded = d.appendJSON(p.encoded[:0])
	d.bytes = len(p.encoded)

	begins = p.Count == 0 || p.rows == api.MaxChanges || p.bytes+d.bytes > partBytes
	if begins {
		*p = Parts{Count: p.Count + 1, encoded: p.encoded}
	}
	p.rows++
	p.bytes += d.bytes
	return begins
}

func (d *Difference) bytesInTransaction() int { return d.bytes }

// appendJSON appends the text that the difference adds to a transaction.
func (d *Difference) appendJSON(dst []byte) []byte {
	condition := d.condition()
	operation := d.operation()
	dst = append(api.AppendCondition(dst, &condition), ',')
	return append(api.AppendOperation(dst, &operation), ',')
}

// condition holds while the row is as the user has seen it.
func (d *Difference) condition() api.Condition {
	if d.New == nil {
		return api.Condition{Key: d.Key, Exists: new(false)}
	}
	return api.Condition{Key: d.Key, Version: d.New.Version}
}

func (d *Difference) operation() api.Operation {
	if d.Old == nil {
		return api.Operation{Key: d.Key, Delete: true}
	}
	return api.Operation{Key: d.Key, Value: d.Old.Value, Lease: d.Old.Lease}
}

// Result describes the writes of a revert.
type Result struct {
	Rows      int64
	Revisions int
	Version   api.Version // of the last write
	Changed   []string    // sorted keys of the rows that were not written, because they changed or their former leases ended
}

// writer is a revert in progress.
type writer struct {
	*Revert

	progress func(rows int64)
	done     Result
	lastKey  string          // that was written
	logged   api.Version     // up to which the log was read
	changed  map[string]bool // keys that must not be written
	window   *inflight.Window
}

// Write writes the earlier rows back, and calls progress after each transaction. After an error the result describes the
// transactions before it.
func (r *Revert) Write(ctx context.Context, progress func(rows int64)) (Result, error) {
	w := &writer{Revert: r, progress: progress, logged: r.From, changed: map[string]bool{}, window: inflight.NewWindow()}
	err := w.writeAll(ctx)
	slices.Sort(w.done.Changed)
	return w.done, err
}

func (w *writer) writeAll(ctx context.Context) error {
	var parts Parts
	var part []Difference
	for d, err := range w.Differences(ctx) {
		if err != nil {
			return err
		}
		if d.Skipped != "" {
			continue
		}
		if begins := parts.Add(&d); begins && len(part) > 0 {
			if err = w.writeInBatches(ctx, part); err != nil {
				return err
			}
			part = part[:0]
		}
		part = append(part, d)
	}

	isAtomic := parts.Count == 1 && !w.InParts
	if isAtomic {
		return w.writePart(ctx, part)
	}
	return w.writeInBatches(ctx, part)
}

// writeInBatches is for a revert that is not atomic. Its transactions are only as large as the links between the nodes
// carry quickly, so that the writes of applications do not wait behind them.
func (w *writer) writeInBatches(ctx context.Context, remaining []Difference) error {
	// Without this check, a row of a later transaction could stop the revert halfway.
	if w.done.Rows == 0 && !w.SkipChanged {
		if err := w.checkUnchanged(ctx); err != nil {
			return err
		}
	}

	for len(remaining) > 0 {
		count, bytes := inflight.NextBatch(w.window, remaining, (*Difference).bytesInTransaction)
		batch := remaining[:count]
		remaining = remaining[count:]

		if err := w.window.Send(ctx, bytes, func() error { return w.writePart(ctx, batch) }); err != nil {
			return err
		}
	}
	return nil
}

// writePart writes differences that fit into one transaction. After a conflict it fails, or with SkipChanged tries
// again without the changed rows. The loop ends, because each conflict takes at least one row out.
func (w *writer) writePart(ctx context.Context, part []Difference) error {
	size := len(part)
	conflicts := 0
	for len(part) > 0 {
		size = min(size, len(part))
		err := w.send(ctx, part[:size])
		switch {
		case err == nil:
			part = part[size:]
			conflicts = 0
			continue
		case !errors.Is(err, ErrChanged):
			return err
		case !w.SkipChanged:
			return cmp.Or(w.checkUnchanged(ctx), err)
		}

		if part, err = w.withoutChanged(ctx, part); err != nil {
			return err
		}
		conflicts++
		if conflicts >= maxConflicts {
			size = max(size/2, 1)
		}
	}
	return nil
}

// send writes one transaction.
func (w *writer) send(ctx context.Context, part []Difference) error {
	t := api.Txn{If: make([]api.Condition, 0, len(part)), Then: make([]api.Operation, 0, len(part))}
	for _, d := range part {
		t.If = append(t.If, d.condition())
		t.Then = append(t.Then, d.operation())
	}

	result, err := w.Client.Txn(ctx, w.Table, t, client.BatchOptions{})
	switch {
	case api.CodeOf(err) == api.CodeLeaseNotFound:
		return cmp.Or(w.findEndedLeases(ctx, part), ErrChanged)
	case err != nil:
		return err
	case !result.Succeeded:
		return ErrChanged
	}

	w.lastKey = part[len(part)-1].Key
	w.done.Rows += int64(len(part))
	w.done.Revisions++
	w.done.Version = result.Version
	w.progress(w.done.Rows)
	return nil
}

// readLog marks the keys that have changed since its last call. It passes over the keys up to lastKey: the revert
// writes in key order, so it is done with those, and their changes may be its own.
func (w *writer) readLog(ctx context.Context) error {
	o := client.LogOptions{Key: w.Key, Prefix: w.Prefix, After: w.logged.String(), KeysOnly: true}
	for o.After != "" {
		page, err := w.Client.Log(ctx, w.Table, o)
		if err != nil {
			return fmt.Errorf("find the rows that have changed meanwhile: %w", err)
		}
		for _, revision := range page.Revisions {
			for _, change := range revision.Changes {
				if change.Key > w.lastKey {
					w.changed[change.Key] = true
				}
			}
		}
		o.After = page.Next
		w.logged = page.Version
	}
	return nil
}

// findEndedLeases marks the rows whose former leases have ended since the comparison.
func (w *writer) findEndedLeases(ctx context.Context, part []Difference) error {
	present := Revert{Client: w.Client, Table: w.Table} // it remembers no lease
	for _, d := range part {
		reason, err := present.reasonToSkip(ctx, &d)
		if err != nil {
			return err
		}
		if reason != "" {
			w.changed[d.Key] = true
		}
	}
	return nil
}

// checkUnchanged returns ErrChanged if rows that remain to be written have changed, and adds them all to the result.
func (w *writer) checkUnchanged(ctx context.Context) error {
	if err := w.readLog(ctx); err != nil || len(w.changed) == 0 {
		return err
	}
	for d, err := range w.Differences(ctx) {
		if err != nil {
			return err
		}
		if d.Skipped == "" && w.changed[d.Key] {
			w.done.Changed = append(w.done.Changed, d.Key)
		}
	}
	if len(w.done.Changed) > 0 {
		return ErrChanged
	}
	return nil
}

// withoutChanged moves the changed rows of a part to the result. It returns ErrChanged if no row explains the conflict.
func (w *writer) withoutChanged(ctx context.Context, part []Difference) (rest []Difference, _ error) {
	if err := w.readLog(ctx); err != nil {
		return nil, err
	}
	for _, d := range part {
		if w.changed[d.Key] {
			w.done.Changed = append(w.done.Changed, d.Key)
		} else {
			rest = append(rest, d)
		}
	}
	if len(rest) == len(part) {
		return nil, ErrChanged
	}
	return rest, nil
}
