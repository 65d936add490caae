package kv

import (
	"context"
	"time"

	"tidal/node/api"
	"tidal/node/internal/format/history"
	"tidal/node/internal/sys/trace"
)

// The waits of a serializable read for an owner, before it takes this node's replica as it is.
const (
	silentOwnerWait = 250 * time.Millisecond // the owner counts as alive, and may have just frozen
	nextOwnerWait   = 3 * time.Second        // the replica lacks an acknowledged write; this covers a failover
)

// Serializable runs a transaction without writes whose client accepts an old state. The answer has all that this node
// has acknowledged, unless the table stays without an owner. Then it comes from this node's replica, however old that is.
func (s *Service) Serializable(ctx context.Context, c Caller, t *history.Txn) (*history.Answer, error) {
	if t.Writes() || s.o.Serializable == nil {
		return s.Txn(ctx, c, t)
	}
	if err := t.Check(s.Limits(c.Table)); err != nil {
		return nil, err
	}
	trace.From(ctx).Describe(api.OpQuery, t.FirstKey())
	req := c.request(ctx, api.OpQuery, history.AppendTxn(nil, t))
	if wait := s.ownerWait(c.Table); wait > 0 {
		a, err := s.readRecent(ctx, *req, wait)
		overloaded := api.CodeOf(err) == api.CodeTooMany && !IsLimited(err) // a large read needs more time
		if err == nil || (!api.KindOf(api.CodeOf(err)).Route && !overloaded) {
			return a, err
		}
	}
	local := *req
	local.Local = true
	if a, err := s.call(ctx, &local); !api.KindOf(api.CodeOf(err)).Route && api.CodeOf(err) != api.CodeTableNotFound {
		return a, err
	}
	return s.call(ctx, req) // this node has no replica
}

// ownerWait returns the time for which a serializable read waits for an owner.
func (s *Service) ownerWait(table string) time.Duration {
	switch {
	case s.o.ReplicaIsBehind(table):
		return nextOwnerWait
	case s.o.Owned(table):
		return silentOwnerWait
	}
	return 0
}

func (s *Service) readRecent(ctx context.Context, req api.Request, wait time.Duration) (*history.Answer, error) {
	if err := s.Check(&req); err != nil {
		return nil, err
	}
	if end := time.Now().Add(wait); req.Deadline.IsZero() || end.Before(req.Deadline) {
		req.Deadline = end
	}
	resp, err := s.deliver(ctx, &req, s.o.Serializable)
	if err != nil {
		return nil, err
	}
	return decodeAnswer(ctx, resp)
}
