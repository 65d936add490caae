package kv

import (
	"context"
	"time"

	"tidal/node/api"
	"tidal/node/internal/format/history"
)

// query runs a checked transaction without writes in req.
func (s *Service) query(ctx context.Context, req *api.Request, t *history.Txn) (*history.Answer, *api.Response, error) {
	req.Op, req.Value = api.OpQuery, history.AppendTxn(nil, t)
	if revision := listedRevision(t); revision > 0 && !req.Local && revision <= s.o.Followed(req.Table) {
		endWithin(req, api.Patience) // for both attempts
		if a, resp, ok := s.listFromReplica(ctx, req, revision); ok {
			return a, resp, nil
		}
	}
	return s.callOnce(ctx, req, "")
}

// listedRevision returns the revision that a transaction names, if all that it does is to read a span of keys. Otherwise
// it returns 0.
func listedRevision(t *history.Txn) int64 {
	if len(t.If) > 0 || len(t.Then) != 1 || t.Then[0].Range == nil || t.Then[0].Range.Span.Single() {
		return 0
	}
	return t.Then[0].Range.Revision
}

// listFromReplica takes the rows of a revision from this node's replica, so that the pages of a list cross no peer link.
// All replicas that have a revision agree on its rows. Whatever can change comes from the owner: the header, the client's
// access, and the compaction floor. At any obstacle it returns false, and leaves the request and its error to the owner.
func (s *Service) listFromReplica(ctx context.Context, req *api.Request, revision int64) (*history.Answer, *api.Response, bool) {
	head, local := *req, *req
	head.Op, head.Value = api.OpPoll, history.AppendPoll(nil, history.Poll{Confirm: true})
	endWithin(&head, ownerlessWait)
	now, resp, err := s.callOnce(ctx, &head, "")
	if err != nil || revision < now.Floor {
		return nil, nil, false
	}
	local.Local, local.Born.Table = true, now.Table
	a, err := s.call(ctx, &local)
	if err != nil {
		return nil, nil, false
	}
	req.Born, a.Header, a.Floor = head.Born, now.Header, now.Floor
	a.Result.Revision, a.Result.Results[0].Revision = now.Revision, now.Revision
	return a, resp, true
}

// endWithin brings the deadline of a request forward to a time from now.
func endWithin(req *api.Request, d time.Duration) {
	if end := time.Now().Add(d); req.Deadline.IsZero() || end.Before(req.Deadline) {
		req.Deadline = end
	}
}
