package etcd

import (
	"context"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"tidal/node/internal/format/history"
)

// run executes a transaction. stale means that its client accepts an old state.
func (c *call) run(ctx context.Context, t *history.Txn, stale bool) (*pb.ResponseHeader, *history.Result, error) {
	execute := c.s.o.Rows.Txn
	if stale {
		execute = c.s.o.Rows.Serializable
	}
	a, err := execute(ctx, c.Caller, t)
	if err != nil {
		return nil, nil, err
	}
	return c.s.header(a.Header), &a.Result, nil
}

func only(op history.Op) *history.Txn { return &history.Txn{Then: []history.Op{op}} }

func (c *call) read(ctx context.Context, req *pb.RangeRequest) (*pb.RangeResponse, error) {
	q, err := rangeOf(req)
	if err != nil {
		return nil, err
	}
	h, r, err := c.run(ctx, only(history.Op{Range: q}), req.GetSerializable())
	if err != nil {
		return nil, err
	}
	return rangeResponse(h, &r.Results[0]), nil
}

func (c *call) put(ctx context.Context, req *pb.PutRequest) (*pb.PutResponse, error) {
	h, r, err := c.run(ctx, only(history.Op{Put: putOf(req)}), false)
	if err != nil {
		return nil, err
	}
	return putResponse(h, &r.Results[0]), nil
}

func (c *call) deleteRange(ctx context.Context, req *pb.DeleteRangeRequest) (*pb.DeleteRangeResponse, error) {
	h, r, err := c.run(ctx, only(history.Op{Delete: deleteOf(req)}), false)
	if err != nil {
		return nil, err
	}
	return deleteResponse(h, &r.Results[0]), nil
}

func (c *call) txn(ctx context.Context, req *pb.TxnRequest) (*pb.TxnResponse, error) {
	t, err := txnOf(req)
	if err != nil {
		return nil, err
	}
	h, r, err := c.run(ctx, t, serializable(req))
	if err != nil {
		return nil, err
	}
	return txnResponse(h, t, r), nil
}

func (c *call) compact(ctx context.Context, req *pb.CompactionRequest) (*pb.CompactionResponse, error) {
	a, err := c.s.o.Rows.Compact(ctx, c.Caller, req.GetRevision())
	if err != nil {
		return nil, err
	}
	return &pb.CompactionResponse{Header: c.s.header(a.Header)}, nil
}
