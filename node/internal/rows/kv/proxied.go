package kv

import (
	"context"

	"tidal/node/api"
	"tidal/node/internal/format/apierr"
	"tidal/node/internal/format/history"
	"tidal/node/internal/sys/quota"
	"tidal/node/internal/sys/trace"
)

// Proxied serves a request that a client's proxy has encoded. The proxy is as untrusted as the client, so its arguments
// pass the checks of this node's own front ends. req is as for Do.
func (s *Service) Proxied(ctx context.Context, req *api.Request, idempotencyKey string) (*api.Response, error) {
	if err := s.Check(req); err != nil {
		return nil, err
	}
	if err := s.inTimeSlice(ctx, quota.Holder{Client: req.Principal, Table: req.Table}, len(req.Value), func() error { return s.checkArguments(ctx, req) }); err != nil {
		return nil, err
	}
	return s.route(ctx, req, idempotencyKey)
}

// checkArguments refuses what no front end would send. The owner refuses other arguments that it cannot read.
func (s *Service) checkArguments(ctx context.Context, req *api.Request) error {
	switch req.Op {
	case api.OpBatch:
		return checkBatch(req.Changes)
	case api.OpScan:
		if req.Range.Limit < 1 {
			return apierr.BadRequest("a scan needs a limit")
		}
	case api.OpTxn, api.OpQuery:
		t, err := history.DecodeTxn(req.Value)
		if err != nil || t.Writes() != req.Op.Writes() {
			return apierr.BadRequest("the arguments are not those of the operation %s", req.Op)
		}
		trace.From(ctx).Describe(req.Op, t.FirstKey())
		return t.Check(s.Limits(req.Table))
	case api.OpGrant:
		q, err := history.DecodeLeaseRequest(req.Value)
		if err != nil || q.ID == 0 || q.TTL < history.MinTTL {
			return apierr.BadRequest("the arguments are not those of the operation %s", req.Op)
		}
		return q.Check()
	case api.OpLoad:
		return apierr.Forbidden("a proxy cannot load a table")
	default:
	}
	return nil
}

func checkBatch(changes []api.Change) error {
	size := 0
	for i := range changes {
		size += len(changes[i].Key) + len(changes[i].Value)
	}
	if len(changes) == 0 || len(changes) > api.MaxChanges || size > api.MaxBatch {
		return apierr.BadRequest("a batch has 1 to %d changes, of up to %d bytes in all", api.MaxChanges, api.MaxBatch)
	}
	return nil
}

// EtcdMark takes the place of the client's name in a request that a proxy sends for an etcd call. A node knows the
// client by its certificate, so one that does not know the mark ignores it.
const EtcdMark = "etcd/"

type etcdKey struct{}

// ForEtcd returns the context of an etcd call.
func ForEtcd(ctx context.Context) context.Context { return context.WithValue(ctx, etcdKey{}, true) }

// IsForEtcd reports whether a context derives from ForEtcd.
func IsForEtcd(ctx context.Context) bool { return ctx.Value(etcdKey{}) != nil }
