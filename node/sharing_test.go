package node_test

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"tidal/cmd/tidal/e2e/tier"
	"tidal/node"
	"tidal/node/api"
	"tidal/node/client"
	"tidal/pki"
)

// fillTable puts rows of 32 KiB until a table with the least size limit is full.
func (d dataset) fillTable(table string) {
	d.t.Helper()
	var err error
	for i := 0; err == nil && i < 10; i++ {
		_, err = d.cl.Put(d.t.Context(), table, fmt.Sprint("fill", i), make([]byte, 32<<10), client.WriteOptions{})
	}
	if api.CodeOf(err) != api.CodeTableFull {
		d.t.Fatalf("table %s does not become full: %v", table, err)
	}
}

func TestLimitsRefuseAtEveryNodeAndAreNoFaultOfTheCluster(t *testing.T) {
	t.Parallel()
	d, ctx := newDataset(t, "a", "b", "c"), t.Context()
	d.create("full", 3)
	d.create("busy", 3)
	_, err := d.cl.SetDefaults(ctx, api.DefaultsChange{Limits: api.LimitsChange{Size: new(api.MinSizeLimit)}})
	d.check(err)
	_, err = d.cl.SetLimits(ctx, "busy", api.LimitsChange{Size: new(api.NoLimit), Writes: new(1)})
	d.check(err)
	d.fillTable("full")
	d.await("the limit of writes holds", func() (bool, string) {
		status, body, _ := d.do(http.MethodPut, "a", "/v1/tables/busy/rows/k", make([]byte, 200<<10))
		return status == http.StatusTooManyRequests, string(body)
	})
	for _, id := range []string{"a", "b", "c"} {
		for table, want := range map[string]int{"full": http.StatusInsufficientStorage, "busy": http.StatusTooManyRequests} {
			status, body, h := d.do(http.MethodPut, id, "/v1/tables/"+table+"/rows/k", nil)
			if status != want || h.Get("Retry-After") == "" || !strings.Contains(string(body), "tidal tables limit "+table) {
				t.Errorf("table %s at node %s: %d %s", table, id, status, body)
			}
		}
		if counts := d.local(id).Requests; counts.RefusedSum() > 0 {
			t.Errorf("a roll would pause for node %s: %v", id, counts.Refused)
		}
		traffic, failed := d.cl.Traffic(ctx, d.url(id))
		if failed != nil || !slices.ContainsFunc(traffic.Clients, func(c api.ClientTraffic) bool { return c.Table == "busy" && c.MainRefusal() == "table-limit" }) {
			t.Errorf("the traffic of node %s: %+v, %v", id, traffic, failed)
		}
	}
	d.await("the status names the full table", func() (bool, string) {
		status, failed := d.cl.Window(ctx, d.url("b"), api.TableQuery{})
		return failed == nil && slices.Equal(status.Window.FullTables, []string{"full"}), fmt.Sprint(status.Window, failed)
	})
	for i := range 2 {
		err = d.cl.Delete(ctx, "full", fmt.Sprint("fill", i), client.WriteOptions{})
		d.check(err)
	}
	d.put("full", "k", "v")
}

func TestFullTableIsNoSpaceForEtcdUntilAnAdminCompacts(t *testing.T) {
	t.Parallel()
	c, ctx := startEtcdNode(t), t.Context()
	admin, conn := c.streaming("admin", "a"), c.dial("writer")
	_, err := admin.SetLimits(ctx, "etcd", api.LimitsChange{Size: new(api.MinSizeLimit)})
	c.must(err)
	dataset{testCluster: c.testCluster, cl: admin}.fillTable("etcd")
	rows, put := pb.NewKVClient(conn), &pb.PutRequest{Key: []byte("k")}
	if _, err = rows.Put(ctx, put); fmt.Sprint(err) != rpctypes.ErrGRPCNoSpace.Error() {
		t.Errorf("a put: %v", err)
	}
	awaitAlarms := func(want int) {
		c.await(fmt.Sprint(want, " alarms"), func() (bool, string) {
			got, failed := pb.NewMaintenanceClient(conn).Alarm(ctx, &pb.AlarmRequest{})
			return failed == nil && len(got.GetAlarms()) == want, fmt.Sprint(got, failed)
		})
	}
	awaitAlarms(1)
	if got, failed := pb.NewMaintenanceClient(conn).Status(ctx, &pb.StatusRequest{}); got.GetDbSize() < int64(api.MinSizeLimit) {
		t.Errorf("the status of the full table: %v, %v", got, failed)
	}

	// Two deletes give each of the two compactions a revision of its own. The first delete alone would make room.
	_, err = rows.DeleteRange(ctx, &pb.DeleteRangeRequest{Key: []byte("fill1"), RangeEnd: []byte{0}})
	c.must(err)
	deleted, err := rows.DeleteRange(ctx, &pb.DeleteRangeRequest{Key: []byte("fill0")})
	c.must(err)

	// A writer's compaction keeps the retention.
	_, err = rows.Compact(ctx, &pb.CompactionRequest{Revision: deleted.GetHeader().GetRevision() - 1})
	c.must(err)
	if _, err = rows.Put(ctx, put); fmt.Sprint(err) != rpctypes.ErrGRPCNoSpace.Error() {
		t.Errorf("a put after a writer's compaction: %v", err)
	}

	_, err = pb.NewKVClient(c.dial("admin")).Compact(ctx, &pb.CompactionRequest{Revision: deleted.GetHeader().GetRevision()})
	c.must(err)
	awaitAlarms(0)
	_, err = rows.Put(ctx, put)
	c.must(err)
}

func TestLimitsAndDefaultsSurviveRecoveryAndRestoreOfFullTables(t *testing.T) {
	tier.SkipBelow(t, tier.Smoke)
	t.Parallel()
	d, fresh, ctx := newDataset(t, "a"), newDataset(t, "a"), t.Context()
	d.create("plain", 1)
	d.createHistory("h")
	for i := range 40 { // several batches of a restore
		d.put("plain", fmt.Sprint(i), strings.Repeat("v", 200<<10))
		d.put("h", fmt.Sprint(i), strings.Repeat("v", 200<<10))
	}
	want := api.Defaults{Limits: api.TableLimits{Size: api.MinSizeLimit}, NoAccess: true, PreferredZones: "east,west"}
	_, err := d.cl.SetDefaults(ctx, api.DefaultsChange{Limits: want.Limits.Change(), NoAccess: new(true), PreferredZones: &want.PreferredZones})
	d.check(err)
	_, err = d.cl.SetPreferredZones(ctx, "h", "west")
	d.check(err)
	_, err = d.cl.SetLimits(ctx, "h", api.LimitsChange{Reads: new(500)})
	d.check(err)
	_, err = fresh.cl.SetDefaults(ctx, api.DefaultsChange{Limits: want.Limits.Change()})
	d.check(err)
	d.recoverAlone()
	d.copyTo(fresh)
	for name, c := range map[string]dataset{"recovered": d, "restored": fresh} {
		if got, failed := c.cl.Defaults(ctx); got != want {
			t.Errorf("the %s defaults are %+v, %v", name, got, failed)
		}
		for table, own := range map[string]api.TableLimits{"plain": {}, "h": {Reads: 500}} {
			info, failed := c.cl.Table(ctx, table)
			c.check(failed)
			if zones := map[string]api.Zones{"h": "west"}[table]; info.PreferredZones != zones {
				t.Errorf("the %s table %s prefers the zones %q, want %q", name, table, info.PreferredZones, zones)
			}
			usage, failed := c.cl.KeyUsage(ctx, table, api.KeyUsageQuery{})
			if info.Limits != own || usage.Total.Rows != 40 {
				t.Errorf("the %s table %s has the limits %+v and %d rows, %v", name, table, info.Limits, usage.Total.Rows, failed)
			}
			c.fillTable(table)
		}
	}
}

func TestConfinedClientSeesNothingOfOthers(t *testing.T) {
	t.Parallel()
	c, ctx := newTestCluster(t, "a"), t.Context()
	c.options = func(o *node.Options) { o.Config.Log.SlowRequest = "1ms" }
	c.secureBy(pki.Plan{Cluster: "test", Clients: []pki.Client{{Name: "tenant", Role: "writer"}, {Name: "rival", Role: "writer"}}})
	c.start("a")
	c.ready("a")
	d := dataset{testCluster: c, cl: c.streaming("admin", "a")}
	for _, name := range []string{"tenant", "rival"} {
		d.create(name+"-table", 1)
		_, err := d.cl.Grant(ctx, name, api.AccessGrant{Tables: []string{name + "-table"}, Role: "writer"})
		d.check(err)
		own := c.streaming(name, "a")
		_, err = own.Put(ctx, name+"-table", name+"-key", make([]byte, 1<<20), client.WriteOptions{})
		d.check(err)
		if err = own.DropTable(ctx, name+"-table"); api.CodeOf(err) != api.CodeForbidden {
			t.Fatal(err)
		}
	}
	tenant := c.streaming("tenant", "a")
	for _, path := range []string{"/v1/node/traffic", "/cluster/events?follow=false", "/v1/access", "/cluster/status/local", "/cluster/status?limit=9", "/v1/tables"} {
		all, err := d.cl.Fetch(ctx, c.url("a"), path)
		d.check(err)
		own, err := tenant.Fetch(ctx, c.url("a"), path)
		d.check(err)
		if !strings.Contains(string(all), "rival") || strings.Contains(string(own), "rival") || !strings.Contains(string(own), "tenant") {
			t.Errorf("%s shows the tenant %s, and the admin %s", path, own, all)
		}
	}
	for _, want := range []string{"client admin: PUT /v1/tables/rival-table", "client rival was denied DELETE /v1/tables/{table}"} {
		if !tells(c.events("a", ""), want) {
			t.Errorf("no event says %q", want)
		}
	}
}

func TestDefaultOfNoAccessClosesOpenConnectionsOutButNoAdminOrWatch(t *testing.T) {
	t.Parallel()
	c, ctx := startEtcdNode(t), t.Context()
	admin, writer := c.streaming("admin", "a"), c.streaming("writer", "a")
	_, err := admin.Grant(ctx, "reader", api.AccessGrant{Tables: []string{api.AllTables}, Role: "reader"})
	c.must(err)
	all := &pb.WatchCreateRequest{RangeEnd: []byte{0}}
	kept, closed := c.watch(c.dial("reader"), all), c.watch(c.dial("writer"), all)
	_, err = writer.Put(ctx, "etcd", "k", nil, client.WriteOptions{})
	c.must(err)
	_, err = kept.Recv()
	c.must(err)
	_, err = admin.SetDefaults(ctx, api.DefaultsChange{NoAccess: new(true)})
	c.must(err)
	if _, err = writer.Get(ctx, "etcd", "k", client.ReadOptions{}); api.CodeOf(err) != api.CodeForbidden {
		t.Errorf("a client without grants: %v", err)
	}
	if err = endOf(closed); fmt.Sprint(err) != rpctypes.ErrGRPCPermissionDenied.Error() {
		t.Errorf("its watch: %v", err)
	}
	_, err = admin.Put(ctx, "etcd", "later", nil, client.WriteOptions{})
	c.must(err)
	if got, failed := kept.Recv(); len(got.GetEvents()) != 1 {
		t.Errorf("the watch of a client with all tables: %v, %v", got, failed)
	}
}

func TestSlowDiskShowsInTheStagesOfAForwardedWriteAndInTheSyncs(t *testing.T) {
	t.Parallel()
	d, ctx := newDataset(t, "a", "b"), t.Context()
	owner := d.create("t", 1).Replicas[0].Node
	entry := map[string]string{"a": "b", "b": "a"}[owner]
	d.put("t", "warm", "v")
	d.slow.Store(owner)
	var slow api.SlowRequest
	d.await("a slow request", func() (bool, string) {
		d.do(http.MethodPut, entry, "/v1/tables/t/rows/large", make([]byte, api.MaxValue)) // many writes to the log
		traffic, err := d.cl.Traffic(ctx, d.url(entry))
		if len(traffic.Slow) > 0 {
			slow = traffic.Slow[0]
		}
		return len(slow.Stages) > 0 && slow.Stages[0].Name == "commit", fmt.Sprint(traffic, err)
	})
	d.slow.Store("")
	if slow.Owner != owner || slow.Key != "large" || slow.Received != api.MaxValue || time.Duration(slow.Micros)*time.Microsecond < 500*time.Millisecond {
		t.Errorf("%+v", slow)
	}
	status := d.local(entry)
	if status.Syncs == nil || len(status.RoundTrips[owner].Doublings) == 0 {
		t.Errorf("the syncs are %v, and the round trips %v", status.Syncs, status.RoundTrips)
	}
}

func TestStoppingNodeAnswersTheEtcdCallsThatWaitAtALimit(t *testing.T) {
	t.Parallel()
	c := startEtcdNode(t)
	admin, rows := c.streaming("admin", "a"), pb.NewKVClient(c.dial("writer"))
	_, err := admin.SetLimits(t.Context(), "etcd", api.LimitsChange{Writes: new(1)})
	c.must(err)
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	_, err = rows.Put(ctx, &pb.PutRequest{Key: []byte("k"), Value: make([]byte, 1<<20)}) // the table pays for 30 s
	c.must(err)
	ended := make(chan error, 1)
	go func() {
		_, failed := rows.Put(ctx, &pb.PutRequest{Key: []byte("k")})
		ended <- failed
	}()
	c.await("the put waits", func() (bool, string) {
		_, body, _ := c.do(http.MethodGet, "a", "/metrics", nil)
		return strings.Contains(string(body), `tidal_requests_limited_total{code="too-many-requests"} 1`), ""
	})
	c.leave("a")
	if err = <-ended; fmt.Sprint(err) != rpctypes.ErrGRPCRequestTooManyRequests.Error() {
		t.Errorf("the put: %v", err)
	}
}

func TestBackupAndRepeatedRestorePassALimitOfReadsAndKeepTheTargetsLimits(t *testing.T) {
	tier.SkipBelow(t, tier.Smoke)
	t.Parallel()
	d, ctx := newDataset(t, "a"), t.Context()
	d.create("plain", 1)
	d.createHistory("h")
	for _, table := range []string{"plain", "h"} {
		d.put(table, "k", strings.Repeat("v", 1<<20))
		_, err := d.cl.SetLimits(ctx, table, api.LimitsChange{Reads: new(1), Size: new(2 << 20)})
		d.check(err)
		_, err = d.cl.Get(ctx, table, "k", client.ReadOptions{}) // the table pays for 30 s
		d.check(err)
	}
	target := newDataset(t, "a")
	target.create("plain", 1)
	_, err := target.cl.SetLimits(ctx, "plain", api.LimitsChange{Size: new(9 << 20)})
	d.check(err)
	d.copyTo(target)
	for _, table := range []string{"plain", "h"} {
		_, err = target.cl.Get(ctx, table, "k", client.ReadOptions{})
		d.check(err)
	}
	d.copyTo(target)
	if info, failed := target.cl.Table(ctx, "plain"); info.Limits != (api.TableLimits{Size: 9 << 20, Reads: 1}) {
		t.Errorf("the limits are %+v, %v", info.Limits, failed)
	}
	for _, c := range []dataset{d, target} {
		if refused := c.metric("a", `tidal_requests_limited_total{code="too-many-requests"}`); refused > 0 {
			t.Errorf("the limits have refused %v requests", refused)
		}
	}
}
