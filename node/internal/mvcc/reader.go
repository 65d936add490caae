package mvcc

import (
	"errors"

	"tidal/node/api"
	"tidal/node/internal/history"
	"tidal/node/internal/store"
)

// Reader reads a history table at one moment. It is not safe for concurrent use. Its errors are an *api.Error for a
// refused request, and otherwise those of the database.
type Reader struct {
	data

	view *store.View
	room int // bytes that the answer may still take
}

// NewReader returns a reader of a view that covers all keyspaces of the table and shows the given state. The reader
// owns the view.
func NewReader(view *store.View, table api.TableID, s State) *Reader {
	return &Reader{data: data{keys: newKeys(table), src: view, state: s}, view: view, room: history.MaxAnswer}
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
		return history.Result{}, &api.Error{Code: api.CodeBadRequest, Message: "a query cannot put or delete"}
	}
	o := Outcome{Revision: r.state.Revision, Floor: r.state.Floor}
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

// take counts bytes of the answer.
func (r *Reader) take(size int) error {
	if r.room -= size; r.room < 0 {
		return refusalError(AnswerTooLarge)
	}
	return nil
}

// wholeRow returns a row with a copy of its value.
func (r *Reader) wholeRow(key string, stored []byte) (history.Row, error) {
	h, err := DecodeHead(stored)
	if err != nil {
		return history.Row{}, err
	}
	row := h.row(key)
	if err = r.take(row.Size() + h.Size); err == nil {
		row.Value, err = r.valueOf(&h)
	}
	return row, err
}
