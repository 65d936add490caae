package differ_test

import (
	"bytes"
	"math/rand/v2"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/protobuf/proto"
)

// keys are prefixes of each other and not all UTF-8, which exposes a wrong encoding of history. With more than 12 rows,
// that of a lock included, etcd's order of rows that tie in a sort would not be stable.
var keys = []string{"\x00", "a", "a\x00", "a\x00\x01", "a/", "a/b", "a\xff", "b", "b/1", "\xff", "\xff\xff"}

const (
	firstLease = 7001
	leases     = 4
)

// gen makes requests from a seed and from the reference's earlier responses.
type gen struct {
	*rand.Rand
	rev, compacted int64
	seen           []*mvccpb.KeyValue // recently read rows, so that equality conditions sometimes hold
	rewritten      []int64            // revisions that may have deleted a key and put it again
}

func (g *gen) oneIn(n int) bool { return g.IntN(n) == 0 }
func (g *gen) lease() int64     { return firstLease + g.Int64N(leases) }

// ttl is too long for a lease to expire in a run.
func (g *gen) ttl() int64 {
	if g.oneIn(20) {
		return 9_000_000_001
	}
	return 3600 + g.Int64N(100)
}

func (g *gen) key() []byte { return []byte(keys[g.IntN(len(keys))]) }

func (g *gen) keyOrNone() []byte {
	if g.oneIn(100) {
		return nil
	}
	return g.key()
}

func (g *gen) value() []byte {
	if g.oneIn(2000) {
		return bytes.Repeat([]byte("x"), 1<<20+1000) // above tidal's limit for plain tables, below etcd's
	}
	return []byte([]string{"", "0", "1", "22", "\x00\xfe", "value"}[g.IntN(6)])
}

// end returns a range end: none, all later keys, the prefix's end, or any key, which may give an inverted range.
func (g *gen) end(key []byte) []byte {
	switch n := g.IntN(10); {
	case n < 4:
		return nil
	case n < 6:
		return []byte{0}
	case n < 8 && len(key) > 0 && key[len(key)-1] < 0xff:
		end := bytes.Clone(key)
		end[len(end)-1]++
		return end
	}
	return g.key()
}

// revision returns a positive revision, often at the edge of the history.
func (g *gen) revision() int64 {
	switch g.IntN(5) {
	case 0:
		return max(1, g.compacted-1+g.Int64N(3))
	case 1:
		return g.rev - 1 + g.Int64N(3)
	}
	return g.compacted + g.Int64N(g.rev-g.compacted+1)
}

// compaction returns a revision to compact at. etcd 3.7.3 loses a row that was deleted and put again in exactly that
// revision, and exits at the next read of it.
func (g *gen) compaction() int64 {
	revision := g.revision()
	for slices.Contains(g.rewritten, revision) {
		revision--
	}
	return revision
}

func (g *gen) revisionOneIn(n int) int64 {
	if g.oneIn(n) {
		return g.revision()
	}
	return 0
}

func (g *gen) put() *pb.PutRequest {
	p := &pb.PutRequest{Key: g.keyOrNone(), PrevKv: g.oneIn(3), IgnoreValue: g.oneIn(15), IgnoreLease: g.oneIn(15)}
	if !p.IgnoreValue || g.oneIn(10) {
		p.Value = g.value()
	}
	if g.oneIn(4) && (!p.IgnoreLease || g.oneIn(3)) {
		p.Lease = g.lease()
	}
	return p
}

func (g *gen) deleteRange() *pb.DeleteRangeRequest {
	d := &pb.DeleteRangeRequest{Key: g.keyOrNone(), PrevKv: g.oneIn(2)}
	if g.oneIn(2) {
		d.RangeEnd = g.end(d.Key)
	}
	return d
}

func (g *gen) rangeRequest() *pb.RangeRequest {
	r := &pb.RangeRequest{
		Key: g.keyOrNone(), Revision: g.revisionOneIn(3), KeysOnly: g.oneIn(6), CountOnly: g.oneIn(8),
		MinModRevision: g.revisionOneIn(12), MaxModRevision: g.revisionOneIn(12),
		MinCreateRevision: g.revisionOneIn(12), MaxCreateRevision: g.revisionOneIn(12),
	}
	r.RangeEnd = g.end(r.Key)
	if g.oneIn(3) {
		r.Limit = 1 + g.Int64N(4)
	}
	if g.oneIn(3) {
		r.SortOrder, r.SortTarget = pb.RangeRequest_SortOrder(g.IntN(3)), pb.RangeRequest_SortTarget(g.IntN(5))
	}
	return r
}

func (g *gen) compare() *pb.Compare {
	kv := &mvccpb.KeyValue{Key: g.keyOrNone()}
	if len(g.seen) > 0 && !g.oneIn(3) {
		kv = g.seen[g.IntN(len(g.seen))]
	}
	c := &pb.Compare{Key: kv.Key, Target: pb.Compare_CompareTarget(g.IntN(5))}
	if g.oneIn(2) {
		c.Result = pb.Compare_CompareResult(g.IntN(4))
	}
	if g.oneIn(5) {
		c.RangeEnd = g.end(c.Key)
	}
	switch c.Target {
	case pb.Compare_VERSION:
		c.TargetUnion = &pb.Compare_Version{Version: kv.Version}
	case pb.Compare_CREATE:
		c.TargetUnion = &pb.Compare_CreateRevision{CreateRevision: kv.CreateRevision}
	case pb.Compare_MOD:
		c.TargetUnion = &pb.Compare_ModRevision{ModRevision: kv.ModRevision}
	case pb.Compare_VALUE:
		c.TargetUnion = &pb.Compare_Value{Value: kv.Value[:min(len(kv.Value), 100)]}
	case pb.Compare_LEASE:
		c.TargetUnion = &pb.Compare_Lease{Lease: kv.Lease}
	}
	return c
}

func (g *gen) txn(depth int) *pb.TxnRequest {
	t := &pb.TxnRequest{}
	for range g.IntN(3) {
		t.Compare = append(t.Compare, g.compare())
	}
	t.Success, t.Failure = g.ops(depth), g.ops(depth)
	return t
}

// safeTxn avoids a put that keeps a row's value or lease beside an open-ended delete. etcd's check for overlaps misses
// such a delete, and is no reference for what follows if the delete has removed the row.
func (g *gen) safeTxn() *pb.TxnRequest {
	for {
		t := g.txn(2)
		if keeps, openEnded := risks(t); !keeps || !openEnded {
			return t
		}
	}
}

func risks(t *pb.TxnRequest) (keeps, openEnded bool) {
	for _, op := range slices.Concat(t.GetSuccess(), t.GetFailure()) {
		k, o := risks(op.GetRequestTxn())
		keeps = keeps || k || op.GetRequestPut().GetIgnoreValue() || op.GetRequestPut().GetIgnoreLease()
		openEnded = openEnded || o || bytes.Equal(op.GetRequestDeleteRange().GetRangeEnd(), everything)
	}
	return keeps, openEnded
}

func (g *gen) ops(depth int) (ops []*pb.RequestOp) {
	for range g.IntN(4) {
		op := &pb.RequestOp{}
		switch n := g.IntN(10); {
		case n < 4:
			op.Request = &pb.RequestOp_RequestPut{RequestPut: g.put()}
		case n < 5:
			op.Request = &pb.RequestOp_RequestDeleteRange{RequestDeleteRange: g.deleteRange()}
		case n < 6 && depth > 0:
			op.Request = &pb.RequestOp_RequestTxn{RequestTxn: g.txn(depth - 1)}
		default:
			op.Request = &pb.RequestOp_RequestRange{RequestRange: g.rangeRequest()}
		}
		ops = append(ops, op)
	}
	return ops
}

func (g *gen) watch(id int64) *pb.WatchCreateRequest {
	w := &pb.WatchCreateRequest{WatchId: id, Key: g.key(), StartRevision: g.revisionOneIn(2), PrevKv: g.oneIn(2)}
	w.RangeEnd = g.end(w.Key)
	if g.oneIn(5) {
		w.Filters = append(w.Filters, pb.WatchCreateRequest_FilterType(g.IntN(2)))
	}
	return w
}

// learn follows the state through a successful response.
func (g *gen) learn(req, resp proto.Message) {
	g.rev = max(g.rev, resp.(interface{ GetHeader() *pb.ResponseHeader }).GetHeader().GetRevision())
	if c, is := req.(*pb.CompactionRequest); is {
		g.compacted = c.Revision
	}
	if t, is := req.(*pb.TxnRequest); is {
		if _, openEnded := risks(t); openEnded {
			g.rewritten = append(g.rewritten, g.rev)
		}
	}
	if r, is := resp.(*pb.RangeResponse); is {
		g.seen = append(g.seen, r.Kvs...)
		g.seen = g.seen[max(0, len(g.seen)-8):]
	}
}
