package mvcc

import (
	"bytes"
	"cmp"
	"errors"
	"math"
	"slices"

	"tidal/node/internal/disk/store"
	"tidal/node/internal/format/history"
)

// MaxApplyBytes limits the stored values that one command reads in the raft loop: to compare them, or to move the rows
// from before the switch to history, whose values are in their heads.
const MaxApplyBytes = 64 << 20

// spansPerRow is the number of spans that can be matched against a key in the time that one row takes.
const spansPerRow = 64

// budget is a command's remaining allowance of rows and bytes. A raft loop that blocks for a second costs the node all its tables.
type budget struct {
	compared, changed, bytes int

	bulk bool // one delete may exceed it, as a bulk delete
}

func applyBudget(bulk bool) budget {
	return budget{history.MaxRows, history.MaxRows, MaxApplyBytes, bulk}
}

func noBudget() budget {
	return budget{compared: math.MaxInt, changed: math.MaxInt, bytes: math.MaxInt}
}

func (b *budget) spend(compared, changed, size int) error {
	b.compared = b.compared - compared
	b.changed = b.changed - changed
	b.bytes = b.bytes - size
	switch {
	case b.compared < 0 || b.changed < 0:
		return refusalError(TooManyRows)
	case b.bytes < 0:
		return refusalError(TooManyBytes)
	}
	return nil
}

// plan is a transaction whose branches are chosen and checked, so that its writes cannot fail.
type plan struct {
	d        *data
	budget   budget
	branches []byte       // see Outcome.Branches
	ops      []history.Op // of the chosen branches, in order, without the transactions

	deletes []history.Span          // of the operations checked so far
	bulk    *history.Delete         // the one that exceeds the budget, or nil
	joining map[history.LeaseID]int // rows that they attach to each lease
	granted int64                   // leases that their TTLs create
}

// prepare evaluates the compares of a transaction, and checks the operations that it will run.
func (d *data) prepare(t *history.Txn, b budget) (plan, error) {
	p := plan{d: d, budget: b}
	err := p.choose(t)
	for i := 0; err == nil && i < len(p.ops); i++ {
		switch op := p.ops[i]; {
		case op.Range != nil:
			err = d.state.checkRevision(op.Range)
		case op.Put != nil:
			err = p.checkPut(op.Put)
		default:
			err = p.checkDelete(op.Delete)
		}
	}
	return p, err
}

func (p *plan) choose(t *history.Txn) error {
	ops := t.Then
	branch := byte(1)
	for i := range t.If {
		holds, err := p.compare(&t.If[i])
		if err != nil {
			return err
		}
		if !holds {
			ops = t.Else
			branch = 0
			break
		}
	}
	p.branches = append(p.branches, branch)
	p.ops = slices.Grow(p.ops, len(ops))
	for _, op := range ops {
		if op.Txn == nil {
			p.ops = append(p.ops, op)
		} else if err := p.choose(op.Txn); err != nil {
			return err
		}
	}
	return nil
}

func (p *plan) compare(c *history.Compare) (holds bool, err error) {
	rows := 0
	err = p.d.each(c.Span, latest(), func(key, stored []byte) error {
		rows++
		h, failed := DecodeHead(stored)
		failed = cmp.Or(failed, p.budget.spend(history.Weight(len(key)), 0, len(h.inline)))
		if failed != nil {
			return failed
		}
		order, failed := p.order(c, &h)
		holds = satisfies(c.Relation, order)
		if failed == nil && !holds {
			return store.ErrStop
		}
		return failed
	})
	if err != nil || rows > 0 {
		return holds, err
	}
	return c.Field != history.FieldValue && satisfies(c.Relation, cmp.Compare(0, c.Number)), p.budget.spend(1, 0, 0)
}

// order compares a row's field with the operand.
func (p *plan) order(c *history.Compare, h *Head) (int, error) {
	switch {
	case c.Field != history.FieldValue:
		row := h.row("")
		return cmp.Compare(field(&row, c.Field), c.Number), nil
	case !h.Apart():
		return bytes.Compare(h.inline, c.Value), nil
	case h.Size != len(c.Value) && (c.Relation == history.Equal || c.Relation == history.NotEqual):
		return 1, nil
	}
	if err := p.budget.spend(0, 0, h.Size); err != nil {
		return 0, err
	}
	value, err := p.d.valueOf(h)
	return bytes.Compare(value, c.Value), err
}

// field returns a numeric field of a row.
func field(row *history.Row, f history.Field) int64 {
	switch f {
	case history.FieldWrites:
		return row.Writes
	case history.FieldCreated:
		return row.Created
	case history.FieldModified:
		return row.Modified
	case history.FieldLease:
		return int64(row.Lease)
	default:
		return 0
	}
}

func satisfies(r history.Relation, order int) bool {
	switch r {
	case history.Greater:
		return order > 0
	case history.Less:
		return order < 0
	case history.NotEqual:
		return order != 0
	default:
		return order == 0
	}
}

// checkRevision refuses a revision that cannot be read.
func (s *State) checkRevision(q *history.Range) error {
	oldest := s.Floor
	if q.Kept {
		oldest = s.Oldest()
	}
	switch {
	case q.Revision > s.Revision:
		return refusalError(FutureRevision)
	case q.Revision > 0 && q.Revision < oldest:
		return refusalError(Compacted)
	}
	return nil
}

func (p *plan) checkPut(put *history.Put) error {
	stored, err := p.d.current(put.Key)
	if err = cmp.Or(err, p.budget.spend(0, history.Weight(len(put.Key)), len(stored))); err != nil {
		return err
	}
	if put.TTL != 0 {
		p.granted++
		if p.d.state.Leases+p.granted > history.MaxLeases {
			return refusalError(TooManyLeases)
		}
	}
	if put.Lease != 0 {
		if err = p.checkLease(put, stored); err != nil {
			return err
		}
	}
	if !put.KeepValue && !put.KeepLease {
		return nil
	}
	// A delete without an upper bound may precede a put of one of its keys: see history.Txn.Check.
	if stored == nil || slices.ContainsFunc(p.deletes, func(s history.Span) bool { return s.Contains(put.Key) }) {
		return refusalError(RowNotFound)
	}
	return p.budget.spend(len(p.deletes)/spansPerRow, 0, 0)
}

// checkLease checks that a row with a stored head, which may be nil, can be attached to the lease of its put.
func (p *plan) checkLease(put *history.Put, stored []byte) error {
	l, err := p.d.existingLease(put.Lease)
	if err != nil {
		return err
	}
	return p.join(put.Lease, l.rows, put.Key, stored)
}

// join counts a row towards the limit of a lease that has some rows.
func (p *plan) join(id history.LeaseID, rows int64, key string, stored []byte) error {
	if stored != nil {
		if h, err := DecodeHead(stored); err != nil || h.lease == id {
			return err
		}
	}
	if p.joining == nil {
		p.joining = map[history.LeaseID]int{}
	}
	p.joining[id] += history.Weight(len(key))
	if rows+int64(p.joining[id]) > history.MaxRows {
		return refusalError(LeaseFull)
	}
	return nil
}

func (p *plan) checkDelete(del *history.Delete) error {
	p.deletes = append(p.deletes, del.Span)
	rows := 0
	before := p.budget
	err := p.d.each(del.Span, latest(), func(key, stored []byte) error {
		rows++
		return p.budget.spend(0, history.Weight(len(key)), len(stored))
	})
	if _, refused := errors.AsType[refusalError](err); refused && before.bulk && p.bulk == nil {
		p.budget = before
		p.bulk = del
		return p.d.checkBulk(del.Span)
	}
	if err == nil && rows == 0 {
		return p.budget.spend(1, 0, 0)
	}
	return err
}
