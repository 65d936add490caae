package mvcc

import (
	"errors"

	"tidal/node/api"
	"tidal/node/internal/disk/store"
	"tidal/node/internal/format/apierr"
	"tidal/node/internal/format/history"
)

// Reader reads a history table at one moment. It is not safe for concurrent use. Its errors are an *api.Error for a
// refused request, and otherwise those of the database.
type Reader struct {
	data

	table  api.TableID
	view   *store.View
	counts *Counts // may be nil

	bytes, rows int                         // of the answer so far
	hold        func(bytes, rows int) error // may be nil
}

// NewReader returns a reader of a view that covers all keyspaces of the table and shows the given state. The reader
// owns the view.
func NewReader(view *store.View, table api.TableID, s State) *Reader {
	return &Reader{data: data{keys: newKeys(table), src: view, state: s}, table: table, view: view}
}

// SetCosts reports the reader's work, and the size of its answer before that grows. An error of either ends the read.
func (r *Reader) SetCosts(work store.Meter, hold func(bytes, rows int) error) {
	r.view.SetMeter(work)
	r.hold = hold
}

// InjectDefect gives the reader a defect.
func (r *Reader) InjectDefect(d Defect) { r.defect = d }

// State returns the state that the reader shows.
func (r *Reader) State() State { return r.state }

// Close releases the view.
func (r *Reader) Close() error { return r.view.Close() }

// Query runs a transaction that does not write.
func (r *Reader) Query(t *history.Txn) (history.Result, error) {
	if t.Writes() {
		return history.Result{}, apierr.BadRequest("a query cannot put or delete")
	}
	o := Outcome{Revision: r.state.Revision, Floor: r.state.Floor}
	if t.Any(func(op history.Op) bool { return op.Range != nil && op.Range.Kept }) {
		o.Floor = r.state.Oldest() // for the text of a refusal
	}
	p, err := r.prepare(t, noBudget())
	if err != nil {
		return history.Result{}, explain(o, err)
	}
	o.Branches = p.branches
	x := newReplay(&o)
	x.reader = r
	result, err := x.txn(t)
	return result, explain(o, err)
}

// explain turns a refusal during a read into the client's error.
func explain(o Outcome, err error) error {
	refusal, refused := errors.AsType[refusalError](err)
	if !refused {
		return err
	}
	o.Refusal = Refusal(refusal)
	return o.Err()
}

// take adds to the size of the answer. The numbers are negative for rows that are dropped.
func (r *Reader) take(bytes, rows int) error {
	r.bytes += bytes
	r.rows += rows
	switch {
	case r.bytes > history.MaxAnswer, r.rows > history.MaxAnswerRows:
		return refusalError(AnswerTooLarge)
	case r.hold == nil:
		return nil
	}
	return r.hold(r.bytes, r.rows)
}

// wholeRow returns a row with a copy of its value.
func (r *Reader) wholeRow(key string, stored []byte) (history.Row, error) {
	h, err := DecodeHead(stored)
	if err != nil {
		return history.Row{}, err
	}
	row := h.row(key)
	if err = r.take(row.Size()+h.Size, 1); err == nil {
		row.Value, err = r.valueOf(&h)
	}
	return row, err
}
