package etcd

import (
	"context"

	"go.etcd.io/etcd/server/v3/etcdserver/api/v3lock/v3lockpb"

	"tidal/node/internal/format/history"
)

func (c *call) lock(ctx context.Context, req *v3lockpb.LockRequest) (*v3lockpb.LockResponse, error) {
	k := &contender{name: req.GetName(), lease: history.LeaseID(req.GetLease())}
	h, err := c.contend(ctx, k)
	if err != nil {
		return nil, err
	}
	return &v3lockpb.LockResponse{Header: c.s.header(h), Key: []byte(k.row.Key)}, nil
}

func (c *call) unlock(ctx context.Context, req *v3lockpb.UnlockRequest) (*v3lockpb.UnlockResponse, error) {
	h, _, err := c.run(ctx, only(history.Op{Delete: &history.Delete{Span: history.Key(string(req.GetKey()))}}), false)
	return &v3lockpb.UnlockResponse{Header: h}, err
}
