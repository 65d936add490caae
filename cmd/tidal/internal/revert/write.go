package revert

import (
	"context"
	"errors"

	"tidal/node/api"
	"tidal/node/client"
)

// partBytes is the most JSON of one transaction's conditions and operations.
const partBytes = api.MaxBatch - 1<<10

// ErrChanged reports that another client has changed a row since the comparison.
var ErrChanged = errors.New("a row has changed since the difference was shown")

// Parts divides differences among transactions.
type Parts struct {
	Count int // of the transactions so far

	rows, bytes int // of the last one
}

// Add adds a difference that is not skipped, and reports whether it begins a transaction.
func (p *Parts) Add(d *Difference) (begins bool) {
	condition, _ := d.condition().MarshalJSON() // never fails
	operation, _ := d.operation().MarshalJSON() // never fails
	size := len(condition) + len(operation) + len(",,")
	begins = p.Count == 0 || p.rows == api.MaxChanges || p.bytes+size > partBytes
	if begins {
		*p = Parts{Count: p.Count + 1}
	}
	p.rows++
	p.bytes += size
	return begins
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
	Rows    int64
	Version api.Version // of the last write
}

// Write writes the earlier rows back, and calls progress after each transaction. After an error the result describes the
// transactions before it.
func (r *Revert) Write(ctx context.Context, progress func(rows int64)) (done Result, _ error) {
	var parts Parts
	var t api.Txn
	send := func() error {
		if len(t.Then) == 0 {
			return nil
		}
		result, err := r.Client.Txn(ctx, r.Table, t, client.BatchOptions{})
		switch {
		case api.CodeOf(err) == api.CodeLeaseNotFound, err == nil && !result.Succeeded:
			return ErrChanged
		case err != nil:
			return err
		}
		done, t = Result{Rows: done.Rows + int64(len(t.Then)), Version: result.Version}, api.Txn{}
		progress(done.Rows)
		return nil
	}
	for d, err := range r.Differences(ctx) {
		if err == nil && d.Skipped != "" {
			continue
		}
		if err == nil && parts.Add(&d) {
			err = send()
		}
		if err != nil {
			return done, err
		}
		t.If, t.Then = append(t.If, d.condition()), append(t.Then, d.operation())
	}
	err := send()
	return done, err
}
