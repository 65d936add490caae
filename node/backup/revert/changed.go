package revert

import (
	"context"
	"fmt"

	"tidal/node/client"
)

// readLog marks the keys that have changed since its last call. It passes over those that the revert is done with.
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
