package etcd

import (
	"crypto/sha256"
	"encoding/binary"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"

	"tidal/node/api"
	"tidal/node/internal/format/history"
)

// number derives an id. It is never 0, which means none, and fits clients that read it as signed.
func number(b []byte) uint64 {
	sum := sha256.Sum256(b)
	return max(binary.BigEndian.Uint64(sum[:])>>1, 1)
}

func memberID(node string) uint64 { return number([]byte(node)) }

// header returns the header of a response. Each table is an etcd cluster of its own, with its own terms.
func (s *Service) header(h history.Header) *pb.ResponseHeader {
	return &pb.ResponseHeader{ClusterId: s.clusterID(h.Table), MemberId: s.member, Revision: h.Revision, RaftTerm: h.Term}
}

// tableCluster is a table's id as an etcd cluster.
type tableCluster struct {
	cluster api.ClusterID
	table   api.TableID
	id      uint64
}

// clusterID remembers the last table's id, because its hash would cost 4 % of a watch's response.
func (s *Service) clusterID(table api.TableID) uint64 {
	last := s.lastCluster.Load()
	cluster := s.o.Cluster()
	if last == nil || last.table != table || last.cluster != cluster {
		last = &tableCluster{cluster, table, number(binary.BigEndian.AppendUint64(cluster[:], uint64(table)))}
		s.lastCluster.Store(last)
	}
	return last.id
}

func keyValue(r *history.Row) *mvccpb.KeyValue {
	if r == nil {
		return nil
	}
	message := &mvccpb.KeyValue{Key: []byte(r.Key)}
	copyRow(message, r)
	return message
}

// keyValues allocates the messages together, and their keys too. A list can have millions.
func keyValues(rows []history.Row) []*mvccpb.KeyValue {
	keyBytes := 0
	for i := range rows {
		keyBytes += len(rows[i].Key)
	}
	keys := make([]byte, 0, keyBytes)
	messages := make([]mvccpb.KeyValue, len(rows))

	out := make([]*mvccpb.KeyValue, len(rows))
	for i := range rows {
		start := len(keys)
		keys = append(keys, rows[i].Key...)
		out[i] = &messages[i]
		out[i].Key = keys[start:]
		copyRow(out[i], &rows[i])
	}
	return out
}

// copyRow gives a message all of a row but its key.
func copyRow(message *mvccpb.KeyValue, r *history.Row) {
	message.Value = r.Value
	message.CreateRevision = r.Created
	message.ModRevision = r.Modified
	message.Version = r.Writes
	message.Lease = int64(r.Lease)
}

func event(e *history.Event) *mvccpb.Event {
	out := &mvccpb.Event{Kv: keyValue(&e.Row), PrevKv: keyValue(e.Previous)}
	if e.Deleted {
		out.Type = mvccpb.Event_DELETE
	}
	return out
}

func rangeResponse(h *pb.ResponseHeader, r *history.Result) *pb.RangeResponse {
	return &pb.RangeResponse{Header: h, Kvs: keyValues(r.Rows), More: r.More, Count: r.Count}
}

func putResponse(h *pb.ResponseHeader, r *history.Result) *pb.PutResponse {
	out := &pb.PutResponse{Header: h}
	if len(r.Rows) > 0 {
		out.PrevKv = keyValue(&r.Rows[0])
	}
	return out
}

func deleteResponse(h *pb.ResponseHeader, r *history.Result) *pb.DeleteRangeResponse {
	return &pb.DeleteRangeResponse{Header: h, Deleted: r.Count, PrevKvs: keyValues(r.Rows)}
}

// txnResponse pairs the results with their operations. As in etcd, the header of an operation has only its revision,
// and that of a nested transaction is empty.
func txnResponse(h *pb.ResponseHeader, t *history.Txn, r *history.Result) *pb.TxnResponse {
	ops := t.Else
	if r.Succeeded {
		ops = t.Then
	}
	out := &pb.TxnResponse{Header: h, Succeeded: r.Succeeded, Responses: make([]*pb.ResponseOp, len(ops))}
	for i, op := range ops {
		result := &r.Results[i]
		response := &pb.ResponseOp{}
		at := &pb.ResponseHeader{Revision: result.Revision}
		switch {
		case op.Range != nil:
			response.Response = &pb.ResponseOp_ResponseRange{ResponseRange: rangeResponse(at, result)}
		case op.Put != nil:
			response.Response = &pb.ResponseOp_ResponsePut{ResponsePut: putResponse(at, result)}
		case op.Delete != nil:
			response.Response = &pb.ResponseOp_ResponseDeleteRange{ResponseDeleteRange: deleteResponse(at, result)}
		default:
			response.Response = &pb.ResponseOp_ResponseTxn{ResponseTxn: txnResponse(&pb.ResponseHeader{}, op.Txn, result)}
		}
		out.Responses[i] = response
	}
	return out
}
