package process_test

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

	"tidal/node/api"
	"tidal/node/recovery"
	"tidal/pki"
)

// keyspace is a client's etcd table at one node.
type keyspace struct {
	t    *testing.T
	conn *grpc.ClientConn
}

func (c *cluster) keyspaceOf(t *testing.T, files pki.Files, n *node) keyspace {
	t.Helper()
	pair, err := pki.LoadClient(files, time.Now())
	k := keyspace{t: t}
	k.check(err)
	conf := pair.NodeTLS("")
	conf.NextProtos = nil
	k.conn, err = grpc.NewClient("passthrough:///"+n.listen, grpc.WithTransportCredentials(credentials.NewTLS(conf)))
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
	t.Parallel()
	c := newCluster(t, clusterOptions{direct: true})
	c.startAll(t)
	app := c.newClient(t, "app")
	run := func(code int, says string, args ...string) {
		t.Helper()
		c.exits(t, code, c.asAdmin(args...), says)
	}
	confined := func() {
		t.Helper()
		c.exits(t, 5, []string{"rows", "list", "other", "--endpoint", "https://" + c.nodes[0].listen, "--ca", app.CA, "--cert", app.Cert, "--key", app.Key}, "no grant")
	}
	run(0, "1h", "tables", "create", "kube", "--history", "1h")
	run(0, "other", "tables", "create", "other")
	run(0, "reaches only", "access", "grant", "app", "--table", "kube", "--role", "writer", "--etcd")
	k := c.keyspaceOf(t, app, c.nodes[0])
	lease, err := pb.NewLeaseClient(k.conn).LeaseGrant(t.Context(), &pb.LeaseGrantRequest{TTL: 3600})
	k.check(err)
	k.put("\x00\xff", bytes.Repeat([]byte{1}, api.MaxHistoryValue-100), 0)
	k.put("leased", nil, lease.GetID())
	k.put("rewritten", []byte("same"), 0)
	k.put("\xfegone", nil, 0)
	full, later := filepath.Join(c.dir, "full.gz"), filepath.Join(c.dir, "later.gz")
	run(0, "grants of 1 client", "backup", "create", full)
	k.put("rewritten", []byte("same"), 0)
	_, err = pb.NewKVClient(k.conn).DeleteRange(t.Context(), &pb.DeleteRangeRequest{Key: []byte("\xfegone")})
	k.check(err)
	run(0, "2 changes", "backup", "create", later, "--since", full)
	c.exits(t, 0, []string{"backup", "list", later}, "REVISION")
	state, seen := k.all(), k.put("lost", nil, 0)

	c.destroyDisks(t, c.nodes...)
	c.startAll(t)
	run(0, "restored the grants of 1 client", "backup", "restore", full, later)
	run(0, "ALREADY PRESENT", "backup", "restore", full, later) // it changes nothing
	k = c.keyspaceOf(t, app, c.nodes[0])
	k.continues(state, lease.GetID(), seen)
	confined()
	run(0, "same", "tables", "check", "kube")

	c.destroyDisks(t, c.nodes[2]) // from here on the survivor is in every quorum
	run(6, "did not confirm it: "+c.nodes[2].id, "access", "grant", "app", "--table", "new", "--role", "reader")
	seen = k.put("last", nil, 0)
	state = k.all()
	c.destroyDisks(t, c.nodes[1])
	c.nodes[0].kill()
	var plan recovery.Plan
	startDecoding(t, c.command(t, "cluster", "recover", "--data", filepath.Join(c.dir, c.nodes[0].id), "--yes", "-o", "json"), &plan)()
	if complete := int64(plan.Tables[0].Copy.CompleteTo.Index); complete != seen && complete != seen-1 {
		t.Errorf("the report promises revision %d, and the last is %d", complete, seen)
	}
	c.rejoin(t, c.nodes[0])
	c.keyspaceOf(t, app, c.nodes[1]).continues(state, lease.GetID(), seen)
	confined()
	run(0, "the table does not exist", "access", "list")
}
