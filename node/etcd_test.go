package node_test

import (
	"bufio"
	"bytes"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/textproto"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"tidal/cmd/tidal/e2e/tier"
	"tidal/node"
	"tidal/node/internal/rows/kv"
	"tidal/pki"
)

// etcdNode is a node with TLS and the history table etcd, and the clients writer and reader.
type etcdNode struct {
	*testCluster

	rows *atomic.Pointer[kv.Service]
}

func startEtcdNode(t *testing.T) etcdNode {
	t.Helper()
	c := newTestCluster(t, "a")
	c.runs = &program{}
	rows := new(atomic.Pointer[kv.Service])
	c.options = func(o *node.Options) { o.WithFrontEnd(rows.Store) }
	c.secureBy(pki.Plan{Cluster: "test", Clients: []pki.Client{{Name: "writer", Role: "writer"}, {Name: "reader", Role: "reader"}}})
	c.start("a")
	c.ready("a")
	c.openAccess()
	if code, body, _ := c.do(http.MethodPut, "a", "/v1/tables/etcd", []byte(`{"history":"1h"}`)); code/100 != 2 {
		t.Fatalf("create the table: %d %s", code, body)
	}
	return etcdNode{c, rows}
}

func (c etcdNode) keys(client string) *pki.Keypair {
	c.t.Helper()
	keys, err := pki.LoadClient(pki.ClientFiles(c.certs, client), time.Now())
	c.must(err)
	return keys
}

func (c etcdNode) dial(client string) *grpc.ClientConn {
	c.t.Helper()
	conf := c.keys(client).NodeTLS("")
	conf.NextProtos = nil
	conn, err := grpc.NewClient("passthrough:///"+c.ports["a"], grpc.WithTransportCredentials(credentials.NewTLS(conf)))
	c.must(err)
	c.t.Cleanup(func() { _ = conn.Close() })
	return conn
}

func (c etcdNode) must(err error) {
	c.t.Helper()
	if err != nil {
		c.t.Fatal(err)
	}
}

func (c etcdNode) watch(conn *grpc.ClientConn, req *pb.WatchCreateRequest) pb.Watch_WatchClient {
	c.t.Helper()
	stream, err := pb.NewWatchClient(conn).Watch(c.t.Context())
	c.must(err)
	c.must(stream.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: req}}))
	if resp, err := stream.Recv(); !resp.GetCreated() || resp.GetCanceled() {
		c.t.Fatalf("create a watch: %v, %v", resp, err)
	}
	return stream
}

// endOf returns the error that ends a watch.
func endOf(stream pb.Watch_WatchClient) (err error) {
	for err == nil {
		_, err = stream.Recv()
	}
	return err
}

func putOp(key string, value []byte, lease int64) *pb.RequestOp {
	return &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: []byte(key), Value: value, Lease: lease}}}
}

func TestEtcdCallsReachTheirTable(t *testing.T) {
	t.Parallel()
	c, ctx := startEtcdNode(t), t.Context()
	conn, large := c.dial("writer"), bytes.Repeat([]byte("v"), 1<<20)
	rows, leases := pb.NewKVClient(conn), pb.NewLeaseClient(conn)
	lease, err := leases.LeaseGrant(ctx, &pb.LeaseGrantRequest{TTL: 600})
	c.must(err)
	for _, key := range []string{"a", "b"} {
		absent := &pb.Compare{Key: []byte(key), Target: pb.Compare_CREATE}
		_, err = rows.Txn(ctx, &pb.TxnRequest{Compare: []*pb.Compare{absent}, Success: []*pb.RequestOp{putOp(key, large, lease.GetID())}})
		c.must(err)
	}
	got, err := rows.Range(ctx, &pb.RangeRequest{Key: []byte("a"), RangeEnd: []byte{0}, Limit: 1, SortTarget: pb.RangeRequest_MOD, SortOrder: pb.RangeRequest_DESCEND})
	c.must(err)
	want := &mvccpb.KeyValue{Key: []byte("b"), Value: large, CreateRevision: 3, ModRevision: 3, Version: 1, Lease: lease.GetID()}
	if len(got.GetKvs()) != 1 || !proto.Equal(got.GetKvs()[0], want) || got.GetCount() != 2 || !got.GetMore() {
		t.Errorf("the range has %.200v", got)
	}

	// The revocation deletes both rows in one revision, whose previous values need two fragments.
	stream := c.watch(c.dial("reader"), &pb.WatchCreateRequest{Key: []byte("a"), RangeEnd: []byte("c"), PrevKv: true, Fragment: true})
	_, err = leases.LeaseRevoke(ctx, &pb.LeaseRevokeRequest{ID: lease.GetID()})
	c.must(err)
	for _, fragment := range []bool{true, false} {
		resp, failed := stream.Recv()
		c.must(failed)
		e := resp.GetEvents()
		if resp.GetFragment() != fragment || len(e) != 1 || e[0].GetType() != mvccpb.Event_DELETE || !bytes.Equal(e[0].GetPrevKv().GetValue(), large) {
			t.Errorf("the watch got %.200v", resp)
		}
	}

	_, err = rows.Compact(ctx, &pb.CompactionRequest{Revision: 4})
	c.must(err)
	resp, err := c.watch(conn, &pb.WatchCreateRequest{Key: []byte("a"), StartRevision: 4, PrevKv: true}).Recv()
	if e := resp.GetEvents(); len(e) != 1 || e[0].GetPrevKv() != nil {
		t.Errorf("a watch from the compacted revision got %.200v, %v; want the event without its previous row", resp, err)
	}

	_, err = pb.NewKVClient(c.dial("reader")).Put(ctx, &pb.PutRequest{Key: []byte("a")})
	if !errors.Is(err, rpctypes.ErrGRPCPermissionDenied) {
		t.Errorf("the put of a reader got %v", err)
	}
	c.await("the calls count for a roll's report", func() (bool, string) {
		counts := c.local("a").Requests
		return counts.Answered == 7, fmt.Sprintf("%+v", counts)
	})
}

func TestEtcdWatchOutlastsRenewalAndEndsWithRevocationAndRestart(t *testing.T) {
	tier.SkipBelow(t, tier.Smoke)
	t.Parallel()
	c := startEtcdNode(t)
	writer, all := c.dial("writer"), &pb.WatchCreateRequest{RangeEnd: []byte{0}}

	stream := c.watch(writer, all)
	before := c.local("a").Certificates.Serial
	_, err := pki.Gen(t.Context(), c.certs, pki.Plan{Cluster: "test", Nodes: []pki.Node{{ID: "a"}}, Overwrite: true}, time.Now())
	c.must(err)
	c.reload["a"] <- syscall.SIGHUP
	c.await("the node has its new certificate", func() (bool, string) { return c.local("a").Certificates.Serial != before, before })
	for until := time.Now().Add(4 * time.Second); time.Now().Before(until); { // clients would have reconnected by then
		_, err = pb.NewKVClient(writer).Put(t.Context(), &pb.PutRequest{Key: []byte("k")})
		c.must(err)
		if resp, failed := stream.Recv(); len(resp.GetEvents()) != 1 {
			t.Fatalf("after a renewal the watch got %v, %v", resp, failed)
		}
	}

	stream = c.watch(c.dial("reader"), all)
	if code, body := c.posts("a", "/v1/certs/revoked", fmt.Sprintf(`{"serial":%q}`, pki.Serial(c.keys("reader").Leaf()))); code/100 != 2 {
		t.Fatalf("revoke: %d %s", code, body)
	}
	if err = endOf(stream); status.Code(err) != codes.Unavailable {
		t.Errorf("a revocation ended the watch with %v", err)
	}

	stream = c.watch(writer, all)
	if code, body := c.restarts("a"); code/100 != 2 {
		t.Fatalf("restart: %d %s", code, body)
	}
	if err = endOf(stream); !errors.Is(err, rpctypes.ErrGRPCStopped) {
		t.Errorf("a restart ended the watch with %v", err)
	}
	c.becomes("a")
}

func TestClientThatPrefersHTTP2GetsItForRowsAndForGRPC(t *testing.T) {
	t.Parallel()
	c := startEtcdNode(t)
	for want, protocols := range map[int][]string{1: {"http/1.1", "h2"}, 2: {"h2", "http/1.1"}} {
		conf := c.keys("writer").NodeTLS("")
		conf.NextProtos = protocols
		transport := &http.Transport{TLSClientConfig: conf, ForceAttemptHTTP2: true}
		t.Cleanup(transport.CloseIdleConnections)
		post := func(path, kind, body string) *http.Response {
			req, err := http.NewRequestWithContext(t.Context(), http.MethodPost, "https://"+c.ports["a"]+path, strings.NewReader(body))
			c.must(err)
			req.Header.Set("Content-Type", kind)
			resp, err := transport.RoundTrip(req)
			c.must(err)
			_, err = io.Copy(io.Discard, resp.Body)
			c.must(errors.Join(err, resp.Body.Close()))
			return resp
		}
		if resp := post("/v1/tables/etcd/txn", "application/json", "{}"); resp.StatusCode != http.StatusOK || resp.ProtoMajor != want { //nolint:bodyclose // post closes it
			t.Errorf("%v: %s over %s", protocols, resp.Status, resp.Proto)
		}
		resp := post("/etcdserverpb.Maintenance/Status", "application/grpc", "\x00\x00\x00\x00\x00") //nolint:bodyclose // post closes it
		if want == 2 && resp.Trailer.Get("Grpc-Status") != "0" {
			t.Errorf("a call: %s, %v, %v", resp.Status, resp.Header, resp.Trailer)
		}
	}
}

func TestGatewaySendsEachMessageOfAWatchAsOneChunk(t *testing.T) {
	t.Parallel()
	c := startEtcdNode(t)
	_, err := pb.NewKVClient(c.dial("writer")).Put(t.Context(), &pb.PutRequest{Key: []byte("k"), Value: make([]byte, 1<<20)})
	c.must(err)
	conn, err := (&tls.Dialer{Config: c.keys("reader").NodeTLS("")}).DialContext(t.Context(), "tcp", c.ports["a"])
	c.must(err)
	defer conn.Close()
	const body = `{"create_request":{"key":"aw==","start_revision":1}}`
	_, err = fmt.Fprintf(conn, "POST /v3/watch HTTP/1.1\r\nHost: a\r\nContent-Length: %d\r\n\r\n%s", len(body), body)
	c.must(err)
	in := textproto.NewReader(bufio.NewReader(conn))
	_, err = in.ReadLine()
	c.must(err)
	if header, failed := in.ReadMIMEHeader(); !slices.Equal(header["Transfer-Encoding"], []string{"chunked"}) {
		t.Fatalf("the header is %v, %v", header, failed)
	}
	for _, least := range []int{1, 1 << 20} {
		var size int
		_, err = fmt.Fscanf(in.R, "%x\r\n", &size)
		c.must(err)
		chunk := make([]byte, size+len("\r\n"))
		_, err = io.ReadFull(in.R, chunk)
		if err != nil || size < least || !json.Valid(chunk) || !bytes.HasSuffix(chunk, []byte("\n\r\n")) {
			t.Fatalf("a chunk of %d bytes is no whole message: %.100q, %v", size, chunk, err)
		}
	}
}
