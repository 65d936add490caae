package load_test

import (
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"strings"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"tidal/node/api"
)

// costlyCase is a request that is the costliest of its operation in work, in its size or in that of its answer.
type costlyCase struct {
	op       api.Op
	name     string
	data     dataset
	least    int    // bytes of an answer, which show that the request did its work
	repeated string // the refusal of a request that can succeed only once
	streams  int    // further calls that each caller keeps open on its connection, and does not read

	protocol protocol
	requests []encodedRequest // the callers share them out
}

func (k costlyCase) String() string { return fmt.Sprintf("%s-%s-%s", k.op, k.name, k.protocol) }

// by returns a case for each protocol among the requests.
func (k costlyCase) by(requests ...[]encodedRequest) (cases []costlyCase) {
	for _, p := range protocols() {
		k.protocol = p
		k.requests = slices.DeleteFunc(slices.Concat(requests...), func(r encodedRequest) bool { return r.protocol != p })
		if len(k.requests) > 0 {
			cases = append(cases, k)
		}
	}
	return cases
}

// notOffered returns the operations that a protocol does not have. etcd's calls for rows are queries and transactions.
func notOffered() map[protocol][]api.Op {
	etcd := []api.Op{api.OpGet, api.OpHead, api.OpScan, api.OpPut, api.OpDelete, api.OpBatch, api.OpLoad}
	return map[protocol][]api.Op{
		overHTTP: {api.OpCompact},
		overStream: {
			api.OpScan, api.OpQuery, api.OpLeases, api.OpPoll, api.OpTxn, api.OpCompact, api.OpGrant, api.OpRevoke, api.OpRenew, api.OpLoad,
		},
		overGRPC:    etcd,
		overGateway: etcd,
	}
}

// costlyCases returns all cases.
func costlyCases() []costlyCase {
	return slices.Concat(
		rowCases(), queryCases(), watchCases(), txnCases(), deleteCases(), leaseCases(), streamCases(),
		upkeepCases(), raisedCases())
}

// streamCases multiply the streams of gRPC, which need no connection each.
func streamCases() []costlyCase {
	const refused = "too many open watch and keep-alive streams"
	tiny := tinyRows()
	create := &pb.WatchCreateRequest{Key: []byte("quiet")}
	watch := etcdRequests("Watch/Watch", "", &pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: create}}, 1)
	renew := etcdRequests("Lease/LeaseKeepAlive", "", &pb.LeaseKeepAliveRequest{ID: 1}, 200)
	return slices.Concat(
		costlyCase{op: api.OpPoll, name: "many-streams", data: tiny, streams: 600, least: 1, repeated: refused}.by(watch[:1]),
		costlyCase{op: api.OpRenew, name: "many-streams", data: tiny, streams: 8}.by(renew[:1]),
	)
}

func rowCases() []costlyCase {
	large, tiny, written := largeRows(), tinyRows(), emptyTable("written")
	longKey, value := strings.Repeat("k", api.MaxKey), noise(api.MaxValue)
	batch := batchLines(api.MaxChanges, 800)
	row := func(op api.Op, method string, d dataset, key string, value []byte) []encodedRequest {
		return slices.Concat(httpRequest(method, d.table, "/rows/"+key, value), streamRequest(op, d.table, key, value))
	}
	page := func(d dataset) []encodedRequest {
		return httpRequest(http.MethodGet, d.table, fmt.Sprint("/rows?limit=", api.MaxRows), nil)
	}
	return slices.Concat(
		costlyCase{op: api.OpGet, name: "largest-value", data: large, least: api.MaxHistoryValue}.by(
			row(api.OpGet, http.MethodGet, large, "1/1", nil)),
		costlyCase{op: api.OpHead, name: "largest-value", data: large}.by(row(api.OpHead, http.MethodHead, large, "1/1", nil)),
		costlyCase{op: api.OpScan, name: "largest-page", data: large, least: largePage}.by(page(large)),
		costlyCase{op: api.OpScan, name: "most-rows", data: tiny, least: api.MaxRows * 40}.by(page(tiny)),
		costlyCase{op: api.OpPut, name: "largest-value", data: written}.by(row(api.OpPut, http.MethodPut, written, longKey, value)),
		costlyCase{op: api.OpDelete, name: "longest-key", data: written}.by(row(api.OpDelete, http.MethodDelete, written, longKey, nil)),
		costlyCase{op: api.OpBatch, name: "largest", data: written}.by(
			httpRequest(http.MethodPost, written.table, "/rows", batch), streamRequest(api.OpBatch, written.table, "", batch)),
	)
}

func queryCases() []costlyCase {
	const answerRows = 2_000_000
	large, tiny := largeRows(), tinyRows()
	pages := fullAnswer / largePage
	from, to := groupSpan(1)
	count := &pb.RangeRequest{Key: from, RangeEnd: to, CountOnly: true}
	sorted := &pb.RangeRequest{Key: from, RangeEnd: to, SortTarget: pb.RangeRequest_VALUE, SortOrder: pb.RangeRequest_DESCEND, Limit: 1}
	return slices.Concat(
		costlyCase{op: api.OpQuery, name: "largest-answer", data: large, least: pages * largePage}.by(
			httpTxn(large, httpGets(pages)), etcdTxn(nil, etcdGets(pages))),
		costlyCase{op: api.OpQuery, name: "most-rows", data: tiny, least: answerRows * 10}.by(
			httpTxn(tiny, httpGets(mostOps)), etcdTxn(nil, etcdGets(answerRows/mostRows))),
		costlyCase{op: api.OpQuery, name: "count", data: tiny}.by(
			httpRequest(http.MethodGet, tiny.table, "/rows?count=true", nil), etcdTxn(nil, etcdRanges(count, mostOps))),
		costlyCase{op: api.OpQuery, name: "sort", data: tiny}.by(etcdTxn(nil, etcdRanges(sorted, mostOps))),
	)
}

func watchCases() []costlyCase {
	const eventOverhead = 200 // what an event counts towards the limit of a revision, beside its value
	valueBytes := fullAnswer/mostRows - eventOverhead
	from, to := groupSpan(1)
	create := &pb.WatchCreateRequest{Key: from, RangeEnd: to, StartRevision: loadedRevision + 1, PrevKv: true}
	etcd := etcdRequests("Watch/Watch", "watch", &pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: create}}, 1)
	watch := func(name string, d dataset, least int) []costlyCase {
		return costlyCase{op: api.OpPoll, name: name, data: d, least: least}.by(
			httpRequest(http.MethodGet, d.table, "/changes?previous=true&after="+loadedVersion, nil), etcd)
	}
	return slices.Concat(
		watch("long-past", longPast("past"), pastRevisions/5*pastRows*pastValue),
		watch("large-revision", largeRevision(valueBytes), mostRows*valueBytes),
	)
}

func txnCases() []costlyCase {
	const key = "put"
	large, written := largeRows(), emptyTable("written")
	pages := fullAnswer / largePage
	value := noise(api.MaxHistoryValue - 64) // the keys count too
	from, to := groupSpan(1)
	allExist := []*pb.Compare{{Key: from, RangeEnd: to, Target: pb.Compare_VERSION, Result: pb.Compare_GREATER}}
	put := []*pb.RequestOp{{Request: &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: []byte(key)}}}}
	return slices.Concat(
		costlyCase{op: api.OpTxn, name: "compare", data: tinyRows()}.by(etcdTxn(allExist, put)),
		costlyCase{op: api.OpTxn, name: "largest-value", data: written}.by(
			httpTxn(written, []api.Operation{{Key: key, Value: value[:api.MaxValue]}, {Key: "rest", Value: value[api.MaxValue:]}}),
			etcdRequests("KV/Put", "kv/put", &pb.PutRequest{Key: []byte(key), Value: value, PrevKv: true}, 1)),
		costlyCase{op: api.OpTxn, name: "largest-answer", data: large, least: pages * largePage}.by(
			httpTxn(large, append(httpGets(pages), api.Operation{Key: key, Value: []byte{}})),
			etcdTxn(nil, slices.Concat(etcdGets(pages), put))),
	)
}

// raisedCases go to a table with the highest limits.
func raisedCases() []costlyCase {
	raised := emptyTable("raised")
	raised.raised = true
	puts, ops := make([]*pb.RequestOp, api.MaxTxnOps), make([]api.Operation, api.MaxTxnOps)
	for i := range puts {
		ops[i] = api.Operation{Key: fmt.Sprintf("%05d", i), Value: noise(api.MaxRequestBytes/api.MaxTxnOps - 10)}
		puts[i] = &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: []byte(ops[i].Key), Value: ops[i].Value}}}
	}
	const nested = 128
	inner := &pb.TxnRequest{Success: etcdRanges(&pb.RangeRequest{Key: noise(30)}, 3000)}
	mostParts := slices.Repeat([]*pb.RequestOp{{Request: &pb.RequestOp_RequestTxn{RequestTxn: inner}}}, nested)
	return slices.Concat(
		costlyCase{op: api.OpTxn, name: "raised-largest", data: raised}.by(httpTxn(raised, ops), etcdTxn(nil, puts)),
		costlyCase{op: api.OpQuery, name: "raised-most-parts", data: raised}.by(etcdTxn(nil, mostParts)[:1]),
	)
}

// deleteCases have a few groups of rows. Only the first request for each finds any, so answers have no least size.
func deleteCases() []costlyCase {
	const groups = 4
	tiny := doomedRows(groups, 0, 1)
	etcdDelete := func(group int, previous bool) []encodedRequest {
		from, to := groupSpan(group)
		return etcdRequests("KV/DeleteRange", "kv/deleterange", &pb.DeleteRangeRequest{Key: from, RangeEnd: to, PrevKv: previous}, 1)
	}
	httpDelete := func(group int) []encodedRequest {
		return httpRequest(http.MethodDelete, tiny.table, "/rows?prefix="+groupPrefix(group), nil)
	}
	var deletes, revokes [][]encodedRequest
	for group := 1; group <= groups; group++ {
		deletes = append(deletes, httpDelete(group), etcdDelete(group, false))
		revokes = append(revokes,
			httpRequest(http.MethodDelete, tiny.table, "/leases/"+api.LeaseID(group).String(), nil),
			etcdRequests("Lease/LeaseRevoke", "lease/revoke", &pb.LeaseRevokeRequest{ID: int64(group)}, 1))
	}
	return slices.Concat(
		costlyCase{op: api.OpTxn, name: "delete", data: tiny}.by(deletes...),
		costlyCase{op: api.OpTxn, name: "delete-previous", data: doomedRows(1, 0, 1000)}.by(etcdDelete(1, true)),
		costlyCase{op: api.OpTxn, name: "delete-longest-keys", data: longestKeys()}.by(httpDelete(1)),
		costlyCase{op: api.OpTxn, name: "delete-widest", data: widestRange()}.by(etcdDelete(1, false)[:1]),
		costlyCase{op: api.OpRevoke, name: "most-rows", data: tiny, repeated: "lease not found"}.by(revokes...),
	)
}

func leaseCases() []costlyCase {
	const locks, renewals = 200_000, 1000
	longKeys, leases, written := groupedRows("keys", 1, api.MaxKey, 1), manyLeases(locks), emptyTable("written")
	first := "/leases/" + api.LeaseID(1).String()
	return slices.Concat(
		costlyCase{op: api.OpLeases, name: "most-keys", data: longKeys, least: mostRows * api.MaxKey}.by(
			httpRequest(http.MethodGet, longKeys.table, first, nil),
			etcdRequests("Lease/LeaseTimeToLive", "lease/timetolive", &pb.LeaseTimeToLiveRequest{ID: 1, Keys: true}, 1)),
		costlyCase{op: api.OpLeases, name: "most-leases", data: leases, least: api.MaxRows * 50}.by(
			httpRequest(http.MethodGet, leases.table, fmt.Sprint("/leases?limit=", api.MaxRows), nil),
			etcdRequests("Lease/LeaseLeases", "lease/leases", &pb.LeaseLeasesRequest{}, 1)),
		costlyCase{op: api.OpLeases, name: "many-locks", data: leases, least: locks * 50}.by(
			httpRequest(http.MethodGet, leases.table, "/locks", nil)),
		costlyCase{op: api.OpGrant, name: "long-ttl", data: written}.by(
			httpRequest(http.MethodPost, written.table, "/leases", fmt.Appendf(nil, `{"ttl":"%ds"}`, longTTL)),
			etcdRequests("Lease/LeaseGrant", "lease/grant", &pb.LeaseGrantRequest{TTL: longTTL}, 1)),
		costlyCase{op: api.OpRenew, name: "most-rows", data: longKeys}.by(
			httpRequest(http.MethodPost, longKeys.table, first+"/renew", nil),
			etcdRequests("Lease/LeaseKeepAlive", "lease/keepalive", &pb.LeaseKeepAliveRequest{ID: 1}, renewals)),
	)
}

func upkeepCases() []costlyCase {
	past, closed := longPast("compacted"), emptyTable("closed")
	past.renamed, closed.closed = true, true
	compaction := &pb.CompactionRequest{Revision: loadedRevision + pastRevisions, Physical: true}
	var rows []byte
	for i := range api.MaxChanges {
		rows = append(rows, rowLine(fmt.Sprint(i), noise(770), 0)...)
	}
	return slices.Concat(
		costlyCase{op: api.OpCompact, name: "long-past", data: past, repeated: "has been compacted"}.by(
			etcdRequests("KV/Compact", "kv/compaction", compaction, 1)),
		costlyCase{op: api.OpLoad, name: "largest", data: closed}.by(httpRequest(http.MethodPost, closed.table, "/load/rows", rows)),
	)
}

// groupSpan returns the range of a group's prefix.
func groupSpan(group int) (from, to []byte) {
	return []byte(groupPrefix(group)), fmt.Appendf(nil, "%d0", group) // '0' follows '/'
}

func httpTxn(d dataset, then []api.Operation) []encodedRequest {
	return httpRequest(http.MethodPost, d.table, "/txn", mustEncode(json.Marshal(api.Txn{Then: then})))
}

// httpGets reads the first page of the first group several times, which makes a large answer from little data.
func httpGets(copies int) []api.Operation {
	return slices.Repeat([]api.Operation{{Prefix: groupPrefix(1), Get: true, Limit: api.MaxRows}}, copies)
}

func etcdTxn(compares []*pb.Compare, then []*pb.RequestOp) []encodedRequest {
	return etcdRequests("KV/Txn", "kv/txn", &pb.TxnRequest{Compare: compares, Success: then}, 1)
}

// etcdGets reads the first group several times.
func etcdGets(copies int) []*pb.RequestOp {
	from, to := groupSpan(1)
	return etcdRanges(&pb.RangeRequest{Key: from, RangeEnd: to}, copies)
}

func etcdRanges(r *pb.RangeRequest, copies int) []*pb.RequestOp {
	return slices.Repeat([]*pb.RequestOp{{Request: &pb.RequestOp_RequestRange{RequestRange: r}}}, copies)
}
