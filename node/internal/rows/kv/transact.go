package kv

import (
	"cmp"
	"context"
	"math"
	"slices"
	"time"

	"tidal/node/api"
	"tidal/node/internal/format/history"
	"tidal/node/internal/format/wire"
	"tidal/node/internal/sys/quota"
	"tidal/node/internal/sys/trace"
)

// The methods of this file and of scan.go translate tidal's own requests into transactions. Like Do, they take a
// request with a table, a principal and perhaps a deadline and a position, and leave its position in req.Born.

// Transact runs a transaction exactly once.
func (s *Service) Transact(ctx context.Context, req *api.Request, t api.Txn, idempotencyKey string) (result api.TxnResult, resp *api.Response, err error) {
	err = s.atCurrentTable(req, func() error {
		result, resp, err = s.tryTransact(ctx, req, t, idempotencyKey)
		return err
	})
	return result, resp, err
}

func (s *Service) tryTransact(ctx context.Context, req *api.Request, t api.Txn, idempotencyKey string) (api.TxnResult, *api.Response, error) {
	txn := &history.Txn{Then: operations(t.Then), Else: operations(t.Else)}
	table, err := s.pin(ctx, req)
	if err != nil {
		return api.TxnResult{}, nil, err
	}
	for i := range t.If {
		txn.If = append(txn.If, compare(table, &t.If[i]))
	}
	limits := s.Limits(req.Table)
	if isBatch(&t) && s.o.Level() >= wire.Level4 {
		limits = history.Limits{Ops: max(limits.Ops, api.MaxChanges), Bytes: max(limits.Bytes, api.MaxBatch)}
	}
	a, resp, err := s.transactWithin(ctx, req, txn, limits, idempotencyKey)
	if err != nil {
		return api.TxnResult{}, nil, err
	}
	result := api.TxnResult{Succeeded: a.Result.Succeeded, Version: Version(table, a.Result.Revision), Incomplete: a.Lost}
	ran := t.Else
	if result.Succeeded {
		ran = t.Then
	}
	result.Results = make([]api.OperationResult, len(a.Result.Results))
	for i, r := range a.Result.Results {
		switch out := &result.Results[i]; {
		case ran[i].Delete:
			out.Deleted = r.Count
		case ran[i].Get:
			out.Rows = make([]api.HistoryRow, len(r.Rows))
			out.More = r.More
			for j := range r.Rows {
				out.Rows[j] = rowOf(table, &r.Rows[j], !ran[i].KeysOnly)
			}
		}
	}
	return result, resp, nil
}

// isBatch reports whether a transaction costs no more than a batch with conditions: it only writes single rows, compares
// no value, and has one branch.
func isBatch(t *api.Txn) bool {
	return len(t.Then) > 0 && len(t.Else) == 0 &&
		!slices.ContainsFunc(t.If, func(c api.Condition) bool { return c.Value != nil }) &&
		!slices.ContainsFunc(t.Then, func(op api.Operation) bool { return op.Get || op.Key == "" })
}

// transact sends a transaction in req. One without writes is safe to repeat, so it ignores the key.
func (s *Service) transact(ctx context.Context, req *api.Request, t *history.Txn, idempotencyKey string) (*history.Answer, *api.Response, error) {
	return s.transactWithin(ctx, req, t, s.Limits(req.Table), idempotencyKey)
}

// transactWithin is transact with other limits than the table's.
func (s *Service) transactWithin(ctx context.Context, req *api.Request, t *history.Txn, l history.Limits, idempotencyKey string) (*history.Answer, *api.Response, error) {
	if err := t.Check(l); err != nil {
		return nil, nil, err
	}
	if !t.Writes() {
		trace.From(ctx).Describe(api.OpQuery, t.FirstKey())
		req.Op = api.OpQuery
		req.Value = history.AppendTxn(nil, t)
		return s.callOnce(ctx, req, "")
	}
	trace.From(ctx).Describe(api.OpTxn, t.FirstKey())
	req.Op = api.OpTxn
	err := s.inTimeSlice(ctx, quota.Holder{Client: req.Principal, Table: req.Table}, t.Size(), func() error {
		req.Value = history.AppendTxn(nil, t)
		return nil
	})
	if err != nil {
		return nil, nil, err
	}
	return s.callOnce(ctx, req, idempotencyKey)
}

// PutExpiring is Do for a put whose row belongs to a lease, or has a TTL.
func (s *Service) PutExpiring(ctx context.Context, req *api.Request, lease api.LeaseID, ttl time.Duration, idempotencyKey string) (resp *api.Response, err error) {
	err = s.atCurrentTable(req, func() error {
		resp, err = s.tryPutExpiring(ctx, req, lease, ttl, idempotencyKey)
		return err
	})
	return resp, err
}

func (s *Service) tryPutExpiring(ctx context.Context, req *api.Request, lease api.LeaseID, ttl time.Duration, idempotencyKey string) (*api.Response, error) {
	if err := s.Check(req); err != nil {
		return nil, err
	}
	table, err := s.pin(ctx, req)
	if err != nil {
		return nil, err
	}
	// If-Match holds if any of its versions does, so the compares describe a failure.
	t := &history.Txn{
		If:   violations(table, req),
		Then: operations([]api.Operation{{Key: req.Key, Get: true, KeysOnly: true}}),
		Else: operations([]api.Operation{{Key: req.Key, Value: req.Value, Lease: lease, TTL: ttl}}),
	}
	if len(t.If) == 0 {
		t.Then = t.Else
		t.Else = nil
	}
	req.Key = ""
	req.IfMatch = nil
	req.IfExists = false
	req.IfNoneMatch = false
	a, resp, err := s.transact(ctx, req, t, idempotencyKey)
	if err != nil {
		return nil, err
	}
	if len(t.If) == 0 || !a.Result.Succeeded {
		resp.Version = Version(table, a.Result.Revision)
		return resp, nil
	}
	failed := &api.Error{Code: api.CodePreconditionFailed, Message: "the row does not exist"}
	if rows := a.Result.Results[0].Rows; len(rows) > 0 {
		failed.At = Version(table, rows[0].Modified)
		failed.Message = "the row's version is " + api.ETag(failed.At)
	} else if a.Lost {
		failed.Message = "the condition did not hold at the first attempt"
	}
	return nil, failed
}

// violations returns the compares that all hold if the condition of a put fails.
func violations(table api.TableID, req *api.Request) (all []history.Compare) {
	if req.IfExists || req.IfNoneMatch {
		return []history.Compare{compare(table, &api.Condition{Key: req.Key, Exists: new(req.IfNoneMatch)})}
	}
	for _, v := range req.IfMatch {
		all = append(all, history.Compare{
			Span: history.Key(req.Key), Field: history.FieldModified, Relation: history.NotEqual, Number: rowRevision(table, v),
		})
	}
	return all
}

// GrantLeaseOnce is GrantLease for a client that may send an idempotency key. The key then determines the lease's id, so that a
// repeated request is the same request.
func (s *Service) GrantLeaseOnce(ctx context.Context, req *api.Request, ttl time.Duration, idempotencyKey string) (api.TableLease, *api.Response, error) {
	random := s.o.NewID()
	if idempotencyKey != "" {
		random = keyedID(0, req.Principal.Name, idempotencyKey)
	}
	q := history.LeaseRequest{ID: leaseID(random), TTL: seconds(ttl)}
	req.Op = api.OpGrant
	req.Value = history.AppendLeaseRequest(nil, q)
	_, resp, err := s.callOnce(ctx, req, idempotencyKey)
	return api.TableLease{ID: api.LeaseID(q.ID), TTL: q.TTL, Remaining: q.TTL}, resp, err
}

// seconds rounds a TTL up, so that nothing expires early.
func seconds(ttl time.Duration) int64 {
	return max(int64((ttl+time.Second-1)/time.Second), history.MinTTL)
}

func compare(table api.TableID, c *api.Condition) history.Compare {
	out := history.Compare{Span: history.Key(c.Key), Field: history.FieldCreated}
	switch {
	case c.Exists != nil && *c.Exists:
		out.Relation = history.NotEqual
	case c.Exists != nil:
	case c.Value != nil:
		out.Field = history.FieldValue
		out.Value = c.Value
	case c.Created != api.Version{}:
		out.Number = rowRevision(table, c.Created)
	default:
		out.Field = history.FieldModified
		out.Number = rowRevision(table, c.Version)
	}
	return out
}

// rowRevision returns the revision of a row's version, or one that no row has if the version is not of the table. A
// missing row has 0.
func rowRevision(table api.TableID, v api.Version) int64 {
	if v.Table != table || v.Index == 0 || v.Index > math.MaxInt64 {
		return -1
	}
	return int64(v.Index)
}

func operations(ops []api.Operation) []history.Op {
	out := slices.Grow([]history.Op(nil), len(ops))
	for i := range ops {
		op := &ops[i]
		span := history.Key(op.Key)
		if op.Key == "" {
			span = history.Prefix(op.Prefix)
		}
		switch {
		case op.Get:
			limit := int64(cmp.Or(op.Limit, api.DefaultRows))
			out = append(out, history.Op{Range: &history.Range{Span: span, Limit: limit, KeysOnly: op.KeysOnly, Page: true}})
		case op.Delete:
			out = append(out, history.Op{Delete: &history.Delete{Span: span}})
		case op.TTL > 0:
			out = append(out, history.Op{Put: &history.Put{Key: op.Key, Value: op.Value, TTL: seconds(op.TTL)}})
		default:
			out = append(out, history.Op{Put: &history.Put{Key: op.Key, Value: op.Value, Lease: history.LeaseID(op.Lease)}})
		}
	}
	return out
}

// Version returns the version of a revision.
func Version(table api.TableID, revision int64) api.Version {
	return api.Version{Table: table, Index: uint64(revision)}
}

// rowOf converts a row. A value that is wanted is not nil.
func rowOf(table api.TableID, r *history.Row, withValue bool) api.HistoryRow {
	out := api.HistoryRow{Key: r.Key, Version: Version(table, r.Modified), Lease: api.LeaseID(r.Lease)}
	if r.Created != 0 {
		out.Created = Version(table, r.Created)
	}
	if withValue {
		out.Value = r.Value
		if out.Value == nil {
			out.Value = []byte{}
		}
	}
	return out
}

// ChangeOf converts an event.
func ChangeOf(table api.TableID, e *history.Event) api.RowChange {
	c := api.RowChange{HistoryRow: rowOf(table, &e.Row, !e.Deleted), Deleted: e.Deleted}
	if e.Previous != nil {
		c.Previous = new(rowOf(table, e.Previous, true))
	}
	return c
}
