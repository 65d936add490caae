package etcd

import (
	"context"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"tidal/node/api"
	"tidal/node/internal/format/history"
)

var errCompare = status.Error(codes.InvalidArgument, "tidal: a compare has an unknown target or result")

// spanOf converts a key and a range end. No end selects the key alone, and a zero byte all keys from it on.
func spanOf(key, end []byte) history.Span {
	switch string(end) {
	case "":
		return history.Key(string(key))
	case "\x00":
		return history.Span{From: string(key)}
	}
	return history.Span{From: string(key), To: string(end)}
}

// pick returns the value for a protobuf enum, which may hold any number.
func pick[E ~int32, T any](enum E, values ...T) (value T, ok bool) {
	if enum < 0 || int(enum) >= len(values) {
		return value, false
	}
	return values[enum], true
}

func rangeOf(r *pb.RangeRequest) (*history.Range, error) {
	descending, isOrder := pick(r.GetSortOrder(), false, false, true)
	field, isField := pick(r.GetSortTarget(), history.FieldKey, history.FieldWrites, history.FieldCreated, history.FieldModified, history.FieldValue)
	if !isOrder || !isField {
		return nil, rpctypes.ErrGRPCInvalidSortOption
	}
	return &history.Range{
		Span: spanOf(r.GetKey(), r.GetRangeEnd()), Revision: r.GetRevision(), Limit: r.GetLimit(), SortBy: field, Descending: descending,
		LimitFirst: r.GetSortOrder() == pb.RangeRequest_NONE && field != history.FieldKey,
		KeysOnly:   r.GetKeysOnly(), CountOnly: r.GetCountOnly(),
		Created:  history.Bounds{Min: r.GetMinCreateRevision(), Max: r.GetMaxCreateRevision()},
		Modified: history.Bounds{Min: r.GetMinModRevision(), Max: r.GetMaxModRevision()},
	}, nil
}

func putOf(r *pb.PutRequest) *history.Put {
	return &history.Put{
		Key: string(r.GetKey()), Value: r.GetValue(), Lease: history.LeaseID(r.GetLease()),
		KeepValue: r.GetIgnoreValue(), KeepLease: r.GetIgnoreLease(), Previous: r.GetPrevKv(),
	}
}

func deleteOf(r *pb.DeleteRangeRequest) *history.Delete {
	return &history.Delete{Span: spanOf(r.GetKey(), r.GetRangeEnd()), Previous: r.GetPrevKv()}
}

// compareOf takes the operand that belongs to the target, and 0 if the client set another, as etcd does.
func compareOf(c *pb.Compare) (history.Compare, error) {
	out, isTarget := pick(c.GetTarget(),
		history.Compare{Field: history.FieldWrites, Number: c.GetVersion()},
		history.Compare{Field: history.FieldCreated, Number: c.GetCreateRevision()},
		history.Compare{Field: history.FieldModified, Number: c.GetModRevision()},
		history.Compare{Field: history.FieldValue, Value: c.GetValue()},
		history.Compare{Field: history.FieldLease, Number: c.GetLease()},
	)
	relation, isResult := pick(c.GetResult(), history.Equal, history.Greater, history.Less, history.NotEqual)
	if !isTarget || !isResult {
		return out, errCompare
	}
	out.Span = spanOf(c.GetKey(), c.GetRangeEnd())
	out.Relation = relation
	return out, nil
}

func txnOf(r *pb.TxnRequest) (*history.Txn, error) {
	// Refuse this early: a message of empty compares would take a hundred times its size.
	if max(len(r.GetCompare()), len(r.GetSuccess()), len(r.GetFailure())) > api.MaxTxnOps {
		return nil, rpctypes.ErrGRPCTooManyOps
	}
	var t history.Txn
	var err error
	if t.If, err = convert(r.GetCompare(), compareOf); err != nil {
		return nil, err
	}
	if t.Then, err = convert(r.GetSuccess(), opOf); err != nil {
		return nil, err
	}
	if t.Else, err = convert(r.GetFailure(), opOf); err != nil {
		return nil, err
	}
	return &t, nil
}

func convert[From, To any](from []From, f func(From) (To, error)) (to []To, err error) {
	to = make([]To, len(from))
	for i := 0; i < len(from) && err == nil; i++ {
		to[i], err = f(from[i])
	}
	return to, err
}

func opOf(r *pb.RequestOp) (op history.Op, err error) {
	switch r := r.GetRequest().(type) {
	case *pb.RequestOp_RequestRange:
		op.Range, err = rangeOf(r.RequestRange)
	case *pb.RequestOp_RequestPut:
		op.Put = putOf(r.RequestPut)
	case *pb.RequestOp_RequestDeleteRange:
		op.Delete = deleteOf(r.RequestDeleteRange)
	case *pb.RequestOp_RequestTxn:
		op.Txn, err = txnOf(r.RequestTxn)
	default:
		err = rpctypes.ErrGRPCKeyNotFound // etcd's answer to an empty operation
	}
	return op, err
}

// serializable reports whether a transaction has only reads that accept an old state.
func serializable(r *pb.TxnRequest) bool {
	for _, ops := range [2][]*pb.RequestOp{r.GetSuccess(), r.GetFailure()} {
		for _, op := range ops {
			if !op.GetRequestRange().GetSerializable() {
				return false
			}
		}
	}
	return len(r.GetSuccess())+len(r.GetFailure()) > 0
}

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
