package table

import (
	"cmp"
	"slices"
	"time"

	"tidal/node/api"
	"tidal/node/internal/format/apierr"
	"tidal/node/internal/format/history"
	"tidal/node/internal/state/mvcc"
)

// Call is a decoded request of package history. Its methods build the answer outside the raft loop.
type Call struct {
	Op    api.Op
	Txn   *history.Txn         // of api.OpTxn and api.OpQuery
	Lease history.LeaseRequest // of the operations on leases
	Poll  history.Poll
	Opens int64 // the revision at which a load opens its table, or 0

	load *history.Load
}

// DecodeCall decodes the Value of a request. A write that passes can be proposed: no replica stops at it.
func DecodeCall(op api.Op, value []byte) (Call, error) {
	c := Call{Op: op}
	var err error
	switch op {
	case api.OpTxn, api.OpQuery:
		c.Txn, err = history.DecodeTxn(value)
	case api.OpGrant, api.OpRevoke, api.OpRenew, api.OpLeases:
		c.Lease, err = history.DecodeLeaseRequest(value)
	case api.OpPoll:
		c.Poll, err = history.DecodePoll(value)
	case api.OpCompact:
		_, err = history.DecodeCompact(value)
	case api.OpLoad:
		var l *history.Load
		if l, err = history.DecodeLoad(value); err == nil && l.Step == history.LoadOpen {
			c.Opens = l.Revision
		}
		c.load = l
	default:
		return c, apierr.BadRequest("there is no operation %s", op)
	}
	if err != nil && api.CodeOf(err) == "" {
		err = apierr.BadRequest("the request of the operation %s cannot be read: %v", op, err)
	}
	return c, err
}

// CheckLevel refuses a call that a replica could not apply at a feature level.
func (c *Call) CheckLevel(level uint64) (err error) {
	if c.Poll.NeedsLevel4() {
		return history.CheckLogLevel(level)
	}
	if c.Txn != nil {
		c.Txn.Any(func(op history.Op) bool {
			if op.Range != nil && op.Range.Kept {
				err = history.CheckLogLevel(level)
			}
			if op.Put != nil {
				err = history.CheckKeyLevel(op.Put.Key, level)
			}
			return err != nil
		})
	}
	if c.load != nil {
		for i := range c.load.Rows {
			err = cmp.Or(err, history.CheckKeyLevel(c.load.Rows[i].Key, level))
		}
		for _, key := range c.load.Deletes {
			err = cmp.Or(err, history.CheckKeyLevel(key, level))
		}
	}
	return err
}

// Frees reports whether the call is a write that adds no row and no lease, so that a full disk takes it.
func (c *Call) Frees() bool {
	if c.Op == api.OpTxn {
		return !c.Txn.Any(func(op history.Op) bool { return op.Put != nil })
	}
	return c.Op == api.OpCompact || c.Op == api.OpRevoke || c.Op == api.OpRenew
}

// Adds returns the most rows and leases that the call can add.
func (c *Call) Adds() (items int) {
	if c.Op != api.OpTxn {
		return 1
	}
	c.Txn.Any(func(op history.Op) bool {
		if op.Put != nil {
			items++
		}
		if op.Put != nil && op.Put.TTL != 0 {
			items++
		}
		return false
	})
	return items
}

// narrowParts is the number of compares and operations up to which a transaction on single keys is cheap.
const narrowParts = 16

// Wide reports whether applying the call may visit many rows.
func (c *Call) Wide() bool {
	if c.Op != api.OpTxn {
		return c.Op == api.OpRevoke || c.Op == api.OpLoad
	}
	t := c.Txn
	return len(t.If)+max(len(t.Then), len(t.Else)) > narrowParts ||
		slices.ContainsFunc(t.If, func(c history.Compare) bool { return !c.Span.Single() }) ||
		t.Any(func(op history.Op) bool { return op.Txn != nil || (op.Delete != nil && !op.Delete.Span.Single()) })
}

// Written returns the answer to a write that succeeded with an outcome, without its table and term. open is that of
// mvcc.Replay.
func (c *Call) Written(o *mvcc.Outcome, open func() (*mvcc.Reader, error)) (*history.Answer, error) {
	a := &history.Answer{Header: history.Header{Revision: o.Revision}, Floor: o.Floor}
	var err error
	switch c.Op {
	case api.OpTxn:
		a.Result, a.Lost, err = mvcc.Replay(c.Txn, o, open)
	case api.OpGrant:
		ttl := mvcc.GrantedTTL(c.Lease.TTL)
		a.Leases = []history.Lease{{ID: c.Lease.ID, TTL: ttl, Remaining: ttl}}
	default:
	}
	return a, err
}

// Read returns the answer to a call that does not write, without its table and term. elapsed is the time since the
// last entry was applied.
func (c *Call) Read(r *mvcc.Reader, elapsed time.Duration) (*history.Answer, error) {
	state := r.State()
	if state.Closed {
		return nil, mvcc.Closed.Err()
	}
	a := &history.Answer{Header: history.Header{Revision: state.Revision}, Floor: state.Floor}
	var err error
	switch c.Op {
	case api.OpPoll:
		if c.Poll.Time != 0 {
			return r.Moment(c.Poll.Time)
		}
		return r.Poll(c.Poll, history.PollBytes)
	case api.OpLeases:
		if c.Lease.Locks {
			a.Result.Rows, err = r.LockRows()
		} else {
			a.Leases, err = r.Leases(c.Lease, elapsed)
		}
	default:
		a.Result, err = r.Query(c.Txn)
	}
	return a, err
}
