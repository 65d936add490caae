package mvcc

import (
	"errors"

	"tidal/node/internal/format/history"
	"tidal/node/kit/defects"
)

// Replay returns the result of a transaction that a Writer has applied, from the history before and within its
// revision. It is the same whenever it is built, until that history is trimmed: from then on lost is true, and the
// results have no rows.
//
// open returns a reader that shows the transaction. It is not called if the outcome is enough, as for a plain put.
func Replay(t *history.Txn, o *Outcome, open func() (*Reader, error)) (result history.Result, lost bool, err error) {
	x := newReplay(o)
	x.open = open
	if x.lastWrite, err = (&branches{o.Branches}).lastWrite(t); err != nil {
		return result, false, err
	}
	result, err = x.txn(t)
	if err = explain(*o, err); x.reader != nil {
		if closed := x.reader.Close(); closed != nil {
			err = errors.Join(err, closed)
		}
	}
	return result, x.lost, err
}

// branches walks Outcome.Branches.
type branches struct{ left []byte }

func (b *branches) next(t *history.Txn) (ops []history.Op, succeeded bool, err error) {
	if len(b.left) == 0 {
		return nil, false, errors.New("a transaction does not match its stored outcome")
	}
	succeeded = b.left[0] == 1
	b.left = b.left[1:]
	if succeeded {
		return t.Then, true, nil
	}
	return t.Else, false, nil
}

// lastWrite returns the last put or delete that ran, or the zero Op.
func (b *branches) lastWrite(t *history.Txn) (last history.Op, err error) {
	ops, _, err := b.next(t)
	for _, op := range ops {
		if op.Txn != nil && err == nil {
			op, err = b.lastWrite(op.Txn)
		}
		if op.Put != nil || op.Delete != nil {
			last = op
		}
	}
	return last, err
}

// replay walks the operations of a transaction that ran, and reads their results.
type replay struct {
	branches

	at        history.Cursor // the cursor of the transaction's next change: an operation sees what is before it
	changes   uint32         // of the whole transaction
	lastWrite history.Op
	open      func() (*Reader, error)
	reader    *Reader // nil until it is needed
	lost      bool
}

func newReplay(o *Outcome) replay {
	x := replay{branches: branches{o.Branches}, at: after(o.Revision), changes: o.Changes}
	if o.Changes > 0 {
		x.at.Revision = o.Revision
	}
	return x
}

// revision returns the table's revision as the operations so far have left it.
func (x *replay) revision() int64 {
	if x.at.N > 0 {
		return x.at.Revision
	}
	return x.at.Revision - 1
}

func (x *replay) txn(t *history.Txn) (result history.Result, err error) {
	var ops []history.Op
	if ops, result.Succeeded, err = x.next(t); len(ops) > 0 {
		result.Results = make([]history.Result, len(ops))
	}
	for i := 0; i < len(ops) && err == nil; i++ {
		part := &result.Results[i]
		switch op := ops[i]; {
		case op.Range != nil:
			err = x.readRange(op.Range, part)
		case op.Put != nil:
			err = x.put(op.Put, part)
		case op.Delete != nil:
			err = x.deleteSpan(op.Delete, part)
		default:
			*part, err = x.txn(op.Txn)
		}
		part.Revision = x.revision()
	}
	result.Revision = x.revision()
	return result, err
}

// readable reports whether the state before a cursor can still be read, and returns the cursor to read at.
func (x *replay) readable(at history.Cursor) (_ history.Cursor, ok bool, err error) {
	if x.reader == nil {
		if x.reader, err = x.open(); err != nil {
			return at, false, err
		}
	}
	if defects.On(x.reader.defect == ReplayReadsCurrent) && x.open != nil {
		return latest(), true, nil
	}
	x.lost = x.lost || x.reader.state.lacksPast(at)
	return at, !x.lost, nil
}

func (x *replay) readRange(q *history.Range, result *history.Result) error {
	at := x.at
	if q.Revision > 0 {
		at = after(q.Revision)
	}
	at, ok, err := x.readable(at)
	if !ok {
		return err
	}
	return x.reader.readRange(q, at, result)
}

func (x *replay) put(p *history.Put, result *history.Result) (err error) {
	if p.Previous {
		err = x.readRange(&history.Range{Span: history.Key(p.Key)}, result)
		result.Count = 0
	}
	x.at.N++
	return err
}

func (x *replay) deleteSpan(d *history.Delete, result *history.Result) (err error) {
	last := d == x.lastWrite.Delete
	if left := x.changes > x.at.N; left && (d.Previous || !last) {
		err = x.readRange(&history.Range{Span: d.Span, CountOnly: !d.Previous}, result)
	}
	if last {
		result.Count = int64(x.changes - min(x.at.N, x.changes))
	}
	x.at.N += uint32(result.Count)
	return err
}
