package node_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"tidal/cmd/tidal/e2e/tier"
	"tidal/node/api"
	"tidal/node/client"
	"tidal/node/internal/format/history"
	"tidal/node/proxy"
)

// testProxy is a running proxy, with a client of each kind.
type testProxy struct {
	url  string
	conn *grpc.ClientConn
	rows *client.Client
}

func (c *testCluster) startProxy(o client.Options) testProxy {
	t := c.t
	t.Helper()
	l, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	done := make(chan error)
	go func() {
		done <- proxy.Run(t.Context(), proxy.Options{Listener: l, Cluster: o, Progress: time.Second, Ready: func() {}, Log: c.log})
	}()
	p := testProxy{url: "http://" + l.Addr().String()}
	p.conn, err = grpc.NewClient("passthrough:///"+l.Addr().String(), grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err == nil {
		p.rows, err = client.New(client.Options{Endpoints: []string{p.url}, Once: true})
	}
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		p.rows.Close()
		if failed := errors.Join(p.conn.Close(), <-done); failed != nil {
			t.Error(failed)
		}
	})
	return p
}

// faultyConn is a connection to a node that loses the answer to a write, or all input while the node counts as frozen.
type faultyConn struct {
	net.Conn

	lose, frozen *atomic.Bool
	wrote        atomic.Bool
}

func (c *faultyConn) Write(b []byte) (int, error) {
	c.wrote.Store(strings.Contains(string(b), api.HeaderIdempotency))
	if c.frozen.Load() {
		return len(b), nil
	}
	return c.Conn.Write(b)
}

func (c *faultyConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	if c.wrote.Load() && c.lose.Swap(false) {
		return 0, io.ErrUnexpectedEOF
	}
	return n, err
}

// completePut follows a put that has timed out, because an election on a busy machine took longer than api.Patience. That
// put may have been applied, so this one writes only if the key still has its former version.
func (p testProxy) completePut(c *testCluster, key string, formerVersion int64) (err error) {
	c.t.Helper()
	txn := &pb.TxnRequest{
		Compare: []*pb.Compare{{Key: []byte(key), Target: pb.Compare_VERSION, TargetUnion: &pb.Compare_Version{Version: formerVersion}}},
		Success: []*pb.RequestOp{{Request: &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: []byte(key)}}}},
	}
	c.await("the table has an owner again", func() (bool, string) {
		_, err = pb.NewKVClient(p.conn).Txn(c.t.Context(), txn)
		return !errors.Is(err, rpctypes.ErrGRPCTimeout), fmt.Sprint(err)
	})
	return err
}

func TestProxyKeepsAWatchAndAppliesEachWriteOnceWhateverHappensToNodes(t *testing.T) {
	t.Parallel()
	d, ctx := newDataset(t, "a", "b", "c"), t.Context()
	d.createHistory("etcd")
	var lose, frozen atomic.Bool
	p := d.startProxy(client.Options{Endpoints: []string{d.url("a")}, Dial: func(ctx context.Context, network, address string) (net.Conn, error) {
		nc, err := new(net.Dialer).DialContext(ctx, network, address)
		if err != nil || address != d.ports["a"] {
			return nc, err
		}
		return &faultyConn{Conn: nc, lose: &lose, frozen: &frozen}, nil
	}})
	stream := etcdNode{testCluster: d.testCluster}.watch(p.conn, &pb.WatchCreateRequest{Key: []byte("k")})
	for i, fault := range []func(){
		func() { lose.Store(true) },
		func() { frozen.Store(true) }, // its only endpoint
		func() { frozen.Store(false); d.kill("b") },
		func() { d.start("b"); d.ready("b"); d.kill("c") },
	} {
		fault()
		_, err := pb.NewKVClient(p.conn).Put(ctx, &pb.PutRequest{Key: []byte("k")})
		if hasCrashed := len(d.ctl) < len(d.ports); hasCrashed && errors.Is(err, rpctypes.ErrGRPCTimeout) {
			err = p.completePut(d.testCluster, "k", int64(i))
		}
		d.check(err)
		resp, err := stream.Recv()
		if e := resp.GetEvents(); len(e) != 1 || e[0].GetKv().GetVersion() != int64(i+1) || lose.Load() {
			t.Fatalf("after fault %d the watch got %v, %v", i, resp, err)
		}
	}
	list, err := pb.NewClusterClient(p.conn).MemberList(ctx, &pb.MemberListRequest{})
	if m := list.GetMembers(); len(m) != 1 || m[0].GetClientURLs()[0] != p.url {
		t.Errorf("the members are %v, %v", list, err)
	}
}

func manyPuts(n, size int) api.Txn {
	var t api.Txn
	for i := range n {
		t.Then = append(t.Then, api.Operation{Key: fmt.Sprint("k", i), Value: []byte(strings.Repeat("v", size))})
	}
	return t
}

func TestProxyServesRowsOverHTTPAsANodeDoes(t *testing.T) {
	t.Parallel()
	d, ctx := newDataset(t, "a"), t.Context()
	d.create("plain", 1)
	d.createHistory("h")
	p := d.startProxy(client.Options{Endpoints: []string{d.url("a")}})
	for _, table := range []string{"plain", "h"} {
		first, err := p.rows.Put(ctx, table, "k", []byte("v"), client.WriteOptions{Key: "once"})
		d.check(err)
		if again, failed := p.rows.Put(ctx, table, "k", []byte("v"), client.WriteOptions{Key: "once"}); again != first {
			t.Errorf("%s: a repeat got %v, %v", table, again, failed)
		}
		if _, err = p.rows.Put(ctx, table, "k", nil, client.WriteOptions{IfAbsent: true}); api.AsError(err).At != first {
			t.Errorf("%s: a failed condition got %v", table, err)
		}
		_, err = p.rows.BatchLines(ctx, table, api.AppendChange(nil, &api.Change{Key: "l", Value: []byte("w")}), client.BatchOptions{})
		d.check(err)
		if row, failed := p.rows.Get(ctx, table, "k", client.ReadOptions{}); row.Version != first || row.Position.Index == 0 {
			t.Errorf("%s: got %+v, %v", table, row, failed)
		}
		dataset{testCluster: d.testCluster, cl: p.rows}.expect(table, map[string]string{"k": "v", "l": "w"})
	}
	_, err := p.rows.Put(ctx, "h", "short", nil, client.WriteOptions{TTL: time.Minute})
	d.check(err)
	if _, err = p.rows.Txn(ctx, "h", manyPuts(api.DefaultTxnOps+1, 1), client.BatchOptions{}); api.CodeOf(err) != api.CodeTooLarge {
		t.Errorf("too many operations: %v", err)
	}
	d.check(d.cl.DropTable(ctx, "h"))
	if _, err = p.rows.CurrentVersion(ctx, "h"); api.CodeOf(err) != api.CodeTableNotFound {
		t.Errorf("a dropped table: %v", err)
	}
	d.createHistory("h")
	_, err = p.rows.CurrentVersion(ctx, "h")
	d.check(err)
}

func TestNodeWithoutTLSRefusesWebPages(t *testing.T) {
	t.Parallel()
	d := newDataset(t, "a")
	d.createHistory("etcd")
	const row = "/v1/tables/etcd/rows/k"
	for _, c := range []struct {
		method, path, header, value string
		want                        int
	}{
		{"PUT", row, "Host", "localhost:1", 204}, // the next requests come on its lane
		{"GET", row, "Host", "rebound.example.com", 403},
		{"DELETE", row, "Sec-Fetch-Site", "cross-site", 403},
		{"POST", "/v3/kv/put", "Origin", "null", 403},
		{"DELETE", "/v1/tables/etcd", "Origin", "https://page.example.com", 403},
		{"GET", "/metrics", "Host", "rebound.example.com", 403},
		{"GET", row, "Sec-Fetch-Mode", "cors", 200},
	} {
		req, err := http.NewRequestWithContext(t.Context(), c.method, d.url("a")+c.path, http.NoBody)
		d.check(err)
		req.Header.Set(c.header, c.value)
		req.Host = req.Header.Get("Host")
		resp, err := d.web.Do(req)
		d.check(err)
		body, err := io.ReadAll(resp.Body)
		d.check(errors.Join(err, resp.Body.Close()))
		if resp.StatusCode != c.want {
			t.Errorf("%+v: %d %s", c, resp.StatusCode, body)
		}
	}
}

func TestProxyRefusesWebPagesAndAdministration(t *testing.T) {
	t.Parallel()
	d := newDataset(t, "a")
	d.createHistory("etcd")
	p := d.startProxy(client.Options{Endpoints: []string{d.url("a")}})
	const row = "/v1/tables/etcd/rows/k"
	for _, c := range []struct {
		method, path, header, value string
		want                        int
	}{
		{"PUT", row, "Host", "localhost:1", 204}, // the next requests come on its lane
		{"GET", row, "Host", "rebound.example.com", 403},
		{"GET", row, "Sec-Fetch-Site", "cross-site", 403},
		{"GET", row, "Sec-Fetch-Mode", "cors", 200}, // as the fetch of Node.js has it
		{"POST", "/v3/kv/put", "Origin", "null", 403},
		{"DELETE", "/v1/tables/etcd", "Accept", "*/*", 405},
		{"POST", "/v1/node/restart", "Accept", "*/*", 404},
		{"GET", "/readyz", "Accept", "*/*", 200},
	} {
		req, err := http.NewRequestWithContext(t.Context(), c.method, p.url+c.path, http.NoBody)
		d.check(err)
		req.Header.Set(c.header, c.value)
		req.Host = req.Header.Get("Host")
		resp, err := d.web.Do(req)
		d.check(err)
		body, err := io.ReadAll(resp.Body)
		d.check(errors.Join(err, resp.Body.Close()))
		if resp.StatusCode != c.want {
			t.Errorf("%+v: %d %s", c, resp.StatusCode, body)
		}
	}
}

func TestProxyHasTheRightsAndTheEtcdTableOfItsClient(t *testing.T) {
	t.Parallel()
	c, ctx := startEtcdNode(t), t.Context()
	p := c.startProxy(client.Options{Endpoints: []string{c.url("a")}, TLS: c.keys("reader").NodeTLS("")})
	put := func() error {
		_, err := pb.NewKVClient(p.conn).Put(ctx, &pb.PutRequest{Key: []byte("k")})
		return err
	}
	stream := c.watch(p.conn, &pb.WatchCreateRequest{Key: []byte("k")})
	if err := put(); !errors.Is(err, rpctypes.ErrGRPCPermissionDenied) {
		t.Errorf("the put of a reader got %v", err)
	}
	c.do(http.MethodPut, "a", "/v1/tables/own", []byte(`{"history":"1h"}`))
	if code, body := c.posts("a", "/v1/access/reader/grant", `{"tables":["own"],"role":"writer","etcd":true}`); code/100 != 2 {
		t.Fatalf("grant: %d %s", code, body)
	}
	if err := endOf(stream); !errors.Is(err, rpctypes.ErrGRPCPermissionDenied) {
		t.Errorf("the watch of the former table ended with %v", err)
	}
	c.await("the proxy follows the grant", func() (bool, string) { err := put(); return err == nil, fmt.Sprint(err) })
	if code, _, _ := c.do(http.MethodGet, "a", "/v1/tables/own/rows/k", nil); code != http.StatusOK {
		t.Errorf("the row in the granted table: %d", code)
	}
	_, err := pb.NewKVClient(p.conn).Txn(ctx, &pb.TxnRequest{Compare: slices.Repeat([]*pb.Compare{{Key: []byte("k")}}, api.DefaultTxnOps+1)})
	if !errors.Is(err, rpctypes.ErrGRPCTooManyOps) {
		t.Errorf("too many operations: %v", err)
	}
}

func TestNodeChecksWhatAProxySends(t *testing.T) {
	t.Parallel()
	d := newDataset(t, "a")
	d.createHistory("h")
	put := history.Op{Put: &history.Put{Key: "k"}}
	for name, req := range map[string]*api.Request{
		"a query that writes": {Op: api.OpQuery, Value: history.AppendTxn(nil, &history.Txn{Then: []history.Op{put}})},
		"a key twice":         {Op: api.OpTxn, Value: history.AppendTxn(nil, &history.Txn{Then: []history.Op{put, put}})},
		"no transaction":      {Op: api.OpTxn, Value: []byte{1, 2}},
		"the lease 0":         {Op: api.OpGrant, Value: history.AppendLeaseRequest(nil, history.LeaseRequest{TTL: 5})},
		"a load":              {Op: api.OpLoad, Value: history.AppendLoad(nil, &history.Load{Step: history.LoadBegin})},
		"an empty batch":      {Op: api.OpBatch},
		"a tick":              {Op: 0x81},
	} {
		req.Table = "h"
		if _, err := d.cl.Proxy(t.Context(), req); api.CodeOf(err) != api.CodeBadRequest && api.CodeOf(err) != api.CodeForbidden {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func TestNodeEndsTheWaitingPollOfAProxyThatLosesItsGrant(t *testing.T) {
	t.Parallel()
	c, ctx := startEtcdNode(t), t.Context()
	reader, err := client.New(client.Options{Endpoints: []string{c.url("a")}, TLS: c.keys("reader").NodeTLS("")})
	if err != nil {
		t.Fatal(err)
	}
	defer reader.Close()
	poll := func(p history.Poll) error {
		_, failed := reader.Proxy(ctx, &api.Request{Op: api.OpPoll, Table: api.DefaultEtcdTable, Value: history.AppendPoll(nil, p)})
		return failed
	}
	if err = poll(history.Poll{}); err != nil {
		t.Fatal(err)
	}
	ended := make(chan error)
	go func() { ended <- poll(history.Poll{From: history.Cursor{Revision: 2}, Wait: true}) }()
	c.do(http.MethodPut, "a", "/v1/tables/own", []byte(`{"no_history":true}`))
	c.posts("a", "/v1/access/reader/grant", `{"tables":["own"],"role":"reader"}`)
	if err = <-ended; api.CodeOf(err) != api.CodeForbidden {
		t.Errorf("the poll ended with %v", err)
	}
}

func TestProxyIsNotReadyWhileNoNodeIs(t *testing.T) {
	tier.SkipBelow(t, tier.Smoke)
	t.Parallel()
	d := newDataset(t, "a", "b", "c")
	p := d.startProxy(client.Options{Endpoints: []string{d.url("a")}})
	readiness := func(want string) func() (bool, string) {
		return func() (bool, string) {
			h, err := p.rows.Health(t.Context(), p.url)
			got := fmt.Sprint(h.Status, h.Reasons, err)
			return strings.Contains(got, want), got
		}
	}
	d.await("the proxy is ready", readiness("ok"))
	d.kill("b")
	d.kill("c")
	d.await("the proxy names the node", readiness("node a is not ready"))
}
