package mvcc

import (
	"bytes"
	"errors"
	"strings"

	"tidal/node/api"
	"tidal/node/internal/disk/store"
	"tidal/node/internal/format/history"
	"tidal/node/internal/format/wire"
)

// A delete writes: an event, the deleted head into SubPast, and tombstones. The head of a row from before the switch has
// the whole value, and a put moves it too. The owner estimates this growth before it proposes, outside the raft loop.

const (
	changeBytes = 128 // what a change writes besides its key and the replaced head
	keyCopies   = 4   // of a deleted row's key: in SubPast and SubEvent, and the tombstones in SubRow and SubAttached

	// maxGrowth bounds the growth of any command. Escaping can double one copy of a key.
	maxGrowth = 2*MaxApplyBytes + (history.MaxRows+expiryRows)*maxRowGrowth
	// maxWideGrowth is that of a command with WideDelete.
	maxWideGrowth = maxGrowth + 2*MaxBulkBytes
	// maxRowGrowth is that of a row's delete, without a value from before the switch.
	maxRowGrowth = changeBytes + (keyCopies+1)*api.MaxKey + maxRecord
	// maxKeyGrowth is that of any change of one row. A put that keeps a value from before the switch writes it twice.
	maxKeyGrowth = maxRowGrowth + 2*api.MaxValue
)

// Growth describes the writes of a command that its size in the log does not show.
type Growth struct {
	Bytes int64
	Rows  int // that it deletes, or that it replaces and are from before the switch
}

// MaxGrowth bounds the bytes of a command's growth without reading the table.
func MaxGrowth(c *wire.Command) int64 {
	switch c.Op {
	case api.OpPut, api.OpDelete:
		return maxKeyGrowth
	case api.OpBatch:
		changes := wire.ReadChanges(c.Value)
		return min(int64(changes.Len())*maxKeyGrowth, maxGrowth)
	case api.OpTxn:
		if c.WideDelete {
			return maxWideGrowth
		}
		return maxTxnGrowth(c.Value)
	case api.OpRevoke, wire.OpExpire, wire.OpTick:
		return maxGrowth
	default:
		return 0
	}
}

func maxTxnGrowth(request []byte) (bound int64) {
	t, err := history.DecodeTxn(request)
	if err != nil {
		return maxGrowth
	}
	deletesRange := t.Any(func(op history.Op) bool {
		if op.Put != nil || op.Delete != nil {
			bound += maxKeyGrowth
		}
		return op.Delete != nil && !op.Delete.Span.Single()
	})
	if deletesRange {
		return maxGrowth
	}
	return min(bound, maxGrowth)
}

// Growth estimates the growth of a command, as if its conditions chose the larger branch. Rows from before the switch
// only become fewer, so the command cannot move more of their values when it is applied.
func (r *Reader) Growth(c *wire.Command) (Growth, error) {
	switch c.Op {
	case api.OpPut, api.OpDelete, api.OpBatch, api.OpTxn:
		t, err := txnOf(c)
		if err != nil {
			return Growth{}, err
		}
		return r.txnGrowth(t, c)
	case api.OpRevoke:
		q, err := history.DecodeLeaseRequest(c.Value)
		if err != nil {
			return Growth{}, err
		}
		return r.leaseGrowth(q.ID)
	case wire.OpTick:
		return r.trimGrowth()
	default:
		return Growth{}, nil
	}
}

// txnGrowth reads at most what two branches may, and assumes the worst beyond that.
func (r *Reader) txnGrowth(t *history.Txn, c *wire.Command) (Growth, error) {
	left := budget{changed: 2 * history.MaxRows, bytes: 2 * MaxApplyBytes}
	if c.WideDelete {
		left.changed += history.MaxDeleted
		left.bytes += MaxBulkBytes
	}
	g, err := r.branchGrowth(t, &left)
	if errors.As(err, new(refusalError)) {
		return Growth{Bytes: max(maxGrowth, MaxGrowth(c)), Rows: history.MaxRows}, nil
	}
	return g, err
}

// branchGrowth returns the growth of the larger branch.
func (r *Reader) branchGrowth(t *history.Txn, left *budget) (most Growth, err error) {
	for _, ops := range [][]history.Op{t.Then, t.Else} {
		var sum Growth
		for _, op := range ops {
			if err = r.addOp(&sum, op, left); err != nil {
				return most, err
			}
		}
		if sum.Bytes > most.Bytes {
			most = sum
		}
	}
	return most, nil
}

func (r *Reader) addOp(g *Growth, op history.Op, left *budget) error {
	switch {
	case op.Txn != nil:
		nested, err := r.branchGrowth(op.Txn, left)
		g.Bytes = g.Bytes + nested.Bytes
		g.Rows = g.Rows + nested.Rows
		return err
	case op.Delete != nil:
		return r.each(op.Delete.Span, latest(), func(key, stored []byte) error {
			g.addRow(string(key), len(stored))
			return left.spend(0, history.Weight(len(key)), len(stored))
		})
	case op.Put != nil:
		stored, err := r.current(op.Put.Key)
		if err != nil || len(stored) <= maxRecord {
			return err
		}
		g.addRow(op.Put.Key, len(stored))
		if op.Put.KeepValue {
			g.Bytes += int64(len(stored))
		}
		return left.spend(0, 1, len(stored))
	}
	return nil
}

func (g *Growth) addRow(key string, head int) {
	g.Rows++
	g.Bytes += int64(changeBytes + keyCopies*len(key) + strings.Count(key, "\x00") + head)
}

// leaseGrowth returns the growth of a lease's end. A row from before the switch has no lease, so its heads are short.
func (r *Reader) leaseGrowth(id history.LeaseID) (g Growth, err error) {
	err = r.eachAttached(id, func(key string) error {
		g.addRow(key, maxRecord)
		return nil
	})
	return g, err
}

// trimGrowth returns the tombstones of the next tick, which have the keys of the rows.
func (r *Reader) trimGrowth() (g Growth, err error) {
	err = scan(r.src, bytes.Clone(r.event(r.state.freed)), r.event(after(r.state.kept)), func(key, value []byte) error {
		_, e, failed := decodeEvent(key, value)
		g.Bytes = g.Bytes + int64(changeBytes+len(e.key))
		g.Rows = g.Rows + 1
		if failed == nil && g.Rows == trimEvents {
			return store.ErrStop
		}
		return failed
	})
	return g, err
}

// FitExpiry returns the entry of an expiry without the leases that would take its growth beyond a limit, or nil if none
// is left. A lease with many rows thus delays no other.
func (r *Reader) FitExpiry(c *wire.Command, limit int64) (entry []byte, growth int64, err error) {
	var fitting []overdue
	rows := 0
	list := leaseReader(c.Value)
	for range list.Count("leases", 2) {
		l := overdue{history.LeaseID(list.Uvarint("lease")), int64(list.Uvarint("deadline"))}
		g, failed := r.leaseGrowth(l.id)
		if failed != nil {
			return nil, 0, failed
		}
		if growth+g.Bytes <= limit {
			fitting = append(fitting, l)
			growth = growth + g.Bytes
			rows = rows + g.Rows
		}
		if rows >= expiryRows {
			break
		}
	}
	if len(fitting) == 0 {
		return nil, 0, list.Err()
	}
	return expiryEntry(fitting), growth, list.Err()
}
