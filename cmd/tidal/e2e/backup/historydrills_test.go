package backup_test

import (
	"bytes"
	"path/filepath"
	"slices"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/protobuf/proto"

	"tidal/cmd/tidal/e2e/harness/rig"
	"tidal/cmd/tidal/e2e/tier"
	"tidal/node/api"
	"tidal/node/recovery"
	"tidal/pki"
)

// keyspace is a client's etcd table at one node.
type keyspace struct {
	t    *testing.T
	conn *grpc.ClientConn
}

func keyspaceOf(t *testing.T, c *rig.Cluster, files pki.Files, n *rig.Node) keyspace {
	t.Helper()
	pair, err := pki.LoadClient(files, time.Now())
	k := keyspace{t: t}
	k.check(err)
	conf := pair.NodeTLS("")
	conf.NextProtos = nil
	k.conn, err = grpc.NewClient("passthrough:///"+n.Listen, grpc.WithTransportCredentials(credentials.NewTLS(conf)))
	k.check(err)
	t.Cleanup(func() { _ = k.conn.Close() })
	return k
}

func (k keyspace) check(err error) {
	k.t.Helper()
	if err != nil {
		k.t.Fatal(err)
	}
}

func (k keyspace) put(key string, value []byte, lease int64) (revision int64) {
	k.t.Helper()
	resp, err := pb.NewKVClient(k.conn).Put(k.t.Context(), &pb.PutRequest{Key: []byte(key), Value: value, Lease: lease})
	k.check(err)
	return resp.GetHeader().GetRevision()
}

func (k keyspace) all() *pb.RangeResponse {
	k.t.Helper()
	resp, err := pb.NewKVClient(k.conn).Range(k.t.Context(), &pb.RangeRequest{Key: []byte{0}, RangeEnd: []byte{0}})
	k.check(err)
	return resp
}

// continues checks a table that was restored or recovered from a state. seen is the last revision that a watch got.
func (k keyspace) continues(state *pb.RangeResponse, lease, seen int64) {
	k.t.Helper()
	got := k.all()
	if !slices.EqualFunc(got.GetKvs(), state.GetKvs(), func(a, b *mvccpb.KeyValue) bool { return proto.Equal(a, b) }) {
		k.t.Errorf("the rows are %.400v, want %.400v", got, state)
	}
	raised := got.GetHeader().GetRevision()
	// The data's age adds to the jump, and so does the ceiling of a table that has jumped before.
	if jump := raised - state.GetHeader().GetRevision(); jump < 1e9 || jump > 3e9 {
		k.t.Errorf("the revision has risen by %d, want 1 to 3 billion", jump)
	}
	left, err := pb.NewLeaseClient(k.conn).LeaseTimeToLive(k.t.Context(), &pb.LeaseTimeToLiveRequest{ID: lease, Keys: true})
	k.check(err)
	if left.GetGrantedTTL() != 3600 || left.GetTTL() < 3500 || len(left.GetKeys()) != 1 {
		k.t.Errorf("the lease is %v", left)
	}
	watch, err := pb.NewWatchClient(k.conn).Watch(k.t.Context())
	k.check(err)
	resume := &pb.WatchCreateRequest{Key: []byte{0}, RangeEnd: []byte{0}, StartRevision: seen + 1}
	k.check(watch.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: resume}}))
	if next := k.put("after", nil, 0); next != raised+1 {
		k.t.Errorf("the next write has revision %d, want %d", next, raised+1)
	}
	for range 2 { // created, then cancelled
		resp, failed := watch.Recv()
		k.check(failed)
		if !resp.GetCreated() && resp.GetCompactRevision() != raised {
			k.t.Errorf("the old watch got %v", resp)
		}
	}
}

// This test loses all disks and restores a chain of backups, then loses two and recovers the third.
func TestHistoryTableAndGrantsSurviveRestoreAndRecovery(t *testing.T) {
	tier.SkipBelow(t, tier.Smoke)
	t.Parallel()
	c := rig.NewCluster(t, rig.Options{Direct: true})
	c.StartAll(t)
	app := c.NewClient(t, "app")
	run := func(code int, says string, args ...string) {
		t.Helper()
		c.Exits(t, code, c.AsAdmin(args...), says)
	}
	confined := func() {
		t.Helper()
		c.Exits(t, 5, []string{"rows", "list", "other", "--endpoint", "https://" + c.Nodes[0].Listen, "--ca", app.CA, "--cert", app.Cert, "--key", app.Key}, "no grant")
	}
	run(0, "1h", "tables", "create", "kube", "--history", "1h")
	run(0, "other", "tables", "create", "other", "--no-history")
	run(0, "reaches only", "access", "grant", "app=writer", "--table", "kube", "--etcd")
	k := keyspaceOf(t, c, app, c.Nodes[0])
	lease, err := pb.NewLeaseClient(k.conn).LeaseGrant(t.Context(), &pb.LeaseGrantRequest{TTL: 3600})
	k.check(err)
	k.put("\x00\xff", bytes.Repeat([]byte{1}, api.MaxHistoryValue-100), 0)
	k.put("leased", nil, lease.GetID())
	k.put("rewritten", []byte("same"), 0)
	k.put("\xfegone", nil, 0)
	full, later := filepath.Join(c.Dir, "full.gz"), filepath.Join(c.Dir, "later.gz")
	run(0, "grants of 1 client", "backup", "create", full)
	k.put("rewritten", []byte("same"), 0)
	_, err = pb.NewKVClient(k.conn).DeleteRange(t.Context(), &pb.DeleteRangeRequest{Key: []byte("\xfegone")})
	k.check(err)
	run(0, "2 changes", "backup", "create", later, "--since", full)
	c.Exits(t, 0, []string{"backup", "list", later}, "REVISION")
	state, seen := k.all(), k.put("lost", nil, 0)

	c.DestroyDisks(t, c.Nodes...)
	c.StartAll(t)
	run(0, "restored the grants of 1 client", "backup", "restore", full, later)
	run(0, "ALREADY PRESENT", "backup", "restore", full, later) // it changes nothing
	k = keyspaceOf(t, c, app, c.Nodes[0])
	k.continues(state, lease.GetID(), seen)
	confined()
	run(0, "same", "tables", "check", "kube")

	c.DestroyDisks(t, c.Nodes[2]) // from here on the survivor is in every quorum
	run(6, "did not confirm it: "+c.Nodes[2].ID, "access", "grant", "app=reader", "--table", "new")
	seen = k.put("last", nil, 0)
	state = k.all()
	c.DestroyDisks(t, c.Nodes[1])
	c.Nodes[0].Kill()
	var plan recovery.Plan
	rig.StartDecoding(t, c.Command(t, "cluster", "recover", "--data", filepath.Join(c.Dir, c.Nodes[0].ID), "--yes", "-o", "json"), &plan)()
	if complete := int64(plan.Tables[0].Copy.CompleteTo.Index); complete != seen && complete != seen-1 {
		t.Errorf("the report promises revision %d, and the last is %d", complete, seen)
	}
	rejoin(t, c, c.Nodes[0])
	keyspaceOf(t, c, app, c.Nodes[1]).continues(state, lease.GetID(), seen)
	confined()
	run(0, "the table does not exist", "access", "list")
}
