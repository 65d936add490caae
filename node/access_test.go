package node_test

import (
	"bytes"
	"errors"
	"net/http"
	"strconv"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	grpcstatus "google.golang.org/grpc/status"

	"tidal/node/api"
	"tidal/node/client"
	"tidal/pki"
)

func TestConfinedClientReachesOnlyItsTablesOnEveryNode(t *testing.T) {
	t.Parallel()
	c := newTestCluster(t, "a", "b", "c")
	c.secureBy(pki.Plan{Cluster: "test", Clients: []pki.Client{{Name: "app", Role: "writer"}}})
	c.up()
	c.openAccess()
	d := dataset{testCluster: c, cl: c.streaming("admin", "a")}
	ctx := t.Context()
	d.create("t", 1)
	d.create("mine", 1)
	for i := range 40 {
		d.put("mine", strconv.Itoa(i), string(bytes.Repeat([]byte("v"), 32<<10)))
	}
	apps := map[string]*client.Client{}
	for _, id := range []string{"a", "b", "c"} {
		apps[id] = c.streaming("app", id)
	}
	writes := func(table string, want api.Code) {
		t.Helper()
		for id, app := range apps { // on streams that stay open
			if _, err := app.Put(ctx, table, "k", nil, client.WriteOptions{}); api.CodeOf(err) != want || (want == "" && err != nil) {
				t.Fatalf("table %s at node %s: %v, want %q", table, id, err, want)
			}
		}
	}
	confirmed := func(result api.AccessResult, err error) {
		t.Helper()
		if err != nil || !result.Changed || len(result.Unconfirmed) > 0 {
			t.Fatalf("got %+v, %v", result, err)
		}
	}
	writes("t", "")
	confirmed(d.cl.Grant(ctx, "app", api.AccessGrant{Tables: []string{"mine"}, Role: "writer"}))
	writes("t", api.CodeForbidden)
	writes("mine", "")

	pair, err := pki.LoadClient(pki.ClientFiles(c.certs, "app"), time.Now())
	d.check(err)
	transport := &http.Transport{TLSClientConfig: pair.ClientTLS(time.Second)}
	defer transport.CloseIdleConnections()
	for route := range documentedRoutes(t) {
		if !strings.Contains(route, "{table}") {
			continue
		}
		if status, _ := c.as(&http.Client{Transport: transport}, route); status != http.StatusForbidden {
			t.Errorf("%s of another table: %d", route, status)
		}
	}
	tables, err := apps["b"].Tables(ctx)
	d.check(err)
	status, err := apps["b"].Status(ctx)
	d.check(err)
	window, err := apps["b"].Window(ctx, c.url("b"), api.TableQuery{Limit: 10})
	d.check(err)
	for i, list := range [][]api.Table{tables, status.Tables, window.Tables} {
		if len(list) != 1 || list[0].Name != "mine" {
			t.Errorf("list %d: %+v", i, list)
		}
	}

	export, err := apps["c"].ExportWith(ctx, c.url("c"), "mine", client.ExportOptions{Rate: api.MinExportRate}) // it would take 20 s
	d.check(err)
	defer export.Close()
	confirmed(d.cl.RevokeGrants(ctx, "app", api.AccessRevocation{Tables: []string{"mine"}}))
	writes("mine", api.CodeForbidden)
	writes("t", api.CodeForbidden)
	for _, err = range export.Rows {
		if err != nil {
			break
		}
	}
	if err == nil {
		t.Error("the export went on after the revocation")
	}
	confirmed(d.cl.ResetAccess(ctx, "app"))
	writes("t", "")
}

// After all volumes were lost, the applications meet a new cluster before its restore. "Forbidden" would end their watches.
func TestClientWithoutGrantsAwaitsARestoreOnlyWhileThereIsNoTable(t *testing.T) {
	t.Parallel()
	c, ctx := etcdNode{testCluster: newTestCluster(t, "a")}, t.Context()
	c.secureBy(pki.Plan{Cluster: "test", Clients: []pki.Client{{Name: "writer", Role: "writer"}}})
	c.start("a")
	c.ready("a")
	app, conn := c.streaming("writer", "a"), c.dial("writer")

	wantRefusals := func(ofRow api.Code, ofRange, ofWatch codes.Code) {
		t.Helper()
		if _, err := app.Get(ctx, "etcd", "k", client.ReadOptions{}); api.CodeOf(err) != ofRow {
			t.Errorf("a row: %v, want %s", err, ofRow)
		}

		proxied := c.startProxy(client.Options{Endpoints: []string{c.url("a")}, TLS: c.keys("writer").NodeTLS("")})
		for way, through := range map[string]*grpc.ClientConn{"at a node": conn, "through a proxy": proxied.conn} {
			if _, err := pb.NewKVClient(through).Range(ctx, &pb.RangeRequest{Key: []byte("k")}); grpcstatus.Code(err) != ofRange {
				t.Errorf("a range %s: %v, want %s", way, err, ofRange)
			}
			watch, err := pb.NewWatchClient(through).Watch(ctx)
			c.must(err)
			if err = endOf(watch); grpcstatus.Code(err) != ofWatch {
				t.Errorf("a watch %s: %v, want %s", way, err, ofWatch)
			}
		}
	}
	wantRefusals(api.CodeTableNotFound, codes.FailedPrecondition, codes.Unavailable)

	_, _, err := c.streaming("admin", "a").PutTable(ctx, "other", api.TableSettings{})
	c.must(err)
	wantRefusals(api.CodeForbidden, codes.PermissionDenied, codes.PermissionDenied)
}

func TestGrantsSelectTheEtcdTableAndEndItsStreams(t *testing.T) {
	t.Parallel()
	c, ctx := startEtcdNode(t), t.Context()
	admin, conn := c.streaming("admin", "a"), c.dial("reader")
	_, _, err := admin.PutTable(ctx, "kube", api.TableSettings{History: api.HistoryManual})
	c.must(err)
	all := &pb.WatchCreateRequest{RangeEnd: []byte{0}}
	denied := func(what string, err error) {
		t.Helper()
		if !errors.Is(err, rpctypes.ErrGRPCPermissionDenied) {
			t.Errorf("%s: %v", what, err)
		}
	}
	watch := c.watch(conn, all)
	_, err = admin.Grant(ctx, "reader", api.AccessGrant{Tables: []string{"kube"}, Role: "writer", Etcd: true})
	c.must(err)
	denied("the watch of table etcd", endOf(watch))

	_, err = pb.NewKVClient(conn).Put(ctx, &pb.PutRequest{Key: []byte("k")})
	c.must(err)
	for table, want := range map[string]int{"kube": 1, "etcd": 0} {
		if page, failed := admin.Page(ctx, table, client.ScanOptions{}); failed != nil || len(page.Rows) != want {
			t.Errorf("table %s: %+v, %v", table, page, failed)
		}
	}
	watch = c.watch(conn, all)
	renewals, err := pb.NewLeaseClient(conn).LeaseKeepAlive(ctx)
	c.must(err)
	c.must(renewals.Send(&pb.LeaseKeepAliveRequest{ID: 1}))
	_, err = renewals.Recv()
	c.must(err)
	_, err = admin.RevokeGrants(ctx, "reader", api.AccessRevocation{Tables: []string{"kube"}})
	c.must(err)
	denied("the watch", endOf(watch))
	_, err = renewals.Recv()
	denied("the keep-alive stream", err)
	_, err = pb.NewKVClient(conn).Range(ctx, &pb.RangeRequest{Key: []byte("k")})
	denied("a read without any grant", err)
}
