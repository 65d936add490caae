package node_test

import (
	"context"
	"errors"
	"fmt"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3election/v3electionpb"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3lock/v3lockpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/status"
)

// lockRig is a client of the lock l, with the leases 1 to 4.
type lockRig struct {
	etcdNode

	conn *grpc.ClientConn
}

func startLockRig(t *testing.T) lockRig {
	t.Helper()
	c := startEtcdNode(t)
	g := lockRig{c, c.dial("writer")}
	for id := range int64(4) {
		_, err := pb.NewLeaseClient(g.conn).LeaseGrant(t.Context(), &pb.LeaseGrantRequest{ID: id + 1, TTL: 600})
		c.must(err)
	}
	return g
}

// lock returns the result of a call, once that has written the lease's row.
func (g lockRig) lock(ctx context.Context, lease int64) <-chan error {
	g.t.Helper()
	done, before := make(chan error, 1), g.versions()[fmt.Sprint("l/", lease)]
	go func() {
		_, err := v3lockpb.NewLockClient(g.conn).Lock(ctx, &v3lockpb.LockRequest{Name: []byte("l"), Lease: lease})
		done <- err
	}()
	g.await("the contender has its row", func() (bool, string) { return g.versions()[fmt.Sprint("l/", lease)] > before, "" })
	return done
}

func (g lockRig) versions() map[string]int64 {
	g.t.Helper()
	resp, err := pb.NewKVClient(g.conn).Range(g.t.Context(), &pb.RangeRequest{Key: []byte("l/"), RangeEnd: []byte("l0")}, grpc.WaitForReady(true))
	g.must(err)
	rows := map[string]int64{}
	for _, kv := range resp.GetKvs() {
		rows[string(kv.GetKey())] = kv.GetVersion()
	}
	return rows
}

func (g lockRig) unlock(lease int64) {
	g.t.Helper()
	_, err := v3lockpb.NewLockClient(g.conn).Unlock(g.t.Context(), &v3lockpb.UnlockRequest{Key: fmt.Append(nil, "l/", lease)})
	g.must(err)
}

func (g lockRig) requireWaiting(waiters ...<-chan error) {
	g.t.Helper()
	g.await("each waiter watches two rows", func() (bool, string) {
		for _, done := range waiters {
			if len(done) > 0 {
				g.t.Fatalf("a waiter has returned: %v", <-done)
			}
		}
		watches := g.rows.Load().Watches()
		return watches == int64(2*len(waiters)), fmt.Sprint(watches)
	})
}

func TestLockPassesInOrderAndSkipsWaitersThatHaveGone(t *testing.T) {
	t.Parallel()
	g := startLockRig(t)
	g.must(<-g.lock(t.Context(), 1))
	impatient, giveUp := context.WithCancel(t.Context())
	defer giveUp()
	second, third, fourth := g.lock(impatient, 2), g.lock(t.Context(), 3), g.lock(t.Context(), 4)
	g.requireWaiting(second, third, fourth)

	giveUp()
	g.await("the waiter that gave up has left", func() (bool, string) { return g.versions()["l/2"] == 0, "" })
	_, err := pb.NewLeaseClient(g.conn).LeaseRevoke(t.Context(), &pb.LeaseRevokeRequest{ID: 3})
	g.must(err)
	if err = <-third; status.Convert(err).Message() != "mutex: session is expired" {
		t.Errorf("the waiter whose lease has ended got %v", err)
	}
	g.requireWaiting(fourth)
	g.unlock(1)
	g.must(<-fourth)
}

func TestWaiterKeepsItsPlaceWhenItsNodeRestartsOrAnEarlierCallEnds(t *testing.T) {
	t.Parallel()
	g := startLockRig(t)
	g.must(<-g.lock(t.Context(), 1))
	second := g.lock(t.Context(), 2)
	if code, body := g.restarts("a"); code/100 != 2 {
		t.Fatalf("restart: %d %s", code, body)
	}
	if err := <-second; !errors.Is(err, rpctypes.ErrGRPCStopped) {
		t.Errorf("a restart ended the call with %v", err)
	}
	g.becomes("a")
	g.start("a")
	g.ready("a")
	g.conn = g.dial("writer")
	third := g.lock(t.Context(), 3)
	earlier, giveUp := context.WithCancel(t.Context())
	defer giveUp()
	g.lock(earlier, 2)
	second = g.lock(t.Context(), 2)
	answered := g.local("a").Requests.Answered
	giveUp()
	g.await("the earlier call has ended", func() (bool, string) { return g.local("a").Requests.Answered > answered, "" })
	g.requireWaiting(second, third)
	g.unlock(1)
	g.must(<-second)
	g.requireWaiting(third)
}

func TestObserverSeesEachLeaderAndProclamation(t *testing.T) {
	t.Parallel()
	g, ctx, name := startLockRig(t), t.Context(), []byte("l")
	election := v3electionpb.NewElectionClient(g.conn)
	if _, err := election.Leader(ctx, &v3electionpb.LeaderRequest{Name: name}); status.Convert(err).Message() != "election: no leader" {
		t.Errorf("without a leader: %v", err)
	}
	observer, err := v3electionpb.NewElectionClient(g.dial("reader")).Observe(ctx, &v3electionpb.LeaderRequest{Name: name})
	g.must(err)
	sees := func(key, value string) {
		t.Helper()
		if resp, failed := observer.Recv(); string(resp.GetKv().GetKey()) != key || string(resp.GetKv().GetValue()) != value {
			t.Fatalf("the observer got %v, %v; want %s=%s", resp, failed, key, value)
		}
	}
	won, err := election.Campaign(ctx, &v3electionpb.CampaignRequest{Name: name, Lease: 1, Value: []byte("one")})
	g.must(err)
	sees("l/1", "one")
	second := g.lock(ctx, 2)
	proclamation := &v3electionpb.ProclaimRequest{Leader: won.GetLeader(), Value: []byte("again")}
	_, err = election.Proclaim(ctx, proclamation)
	g.must(err)
	sees("l/1", "again")
	_, err = election.Resign(ctx, &v3electionpb.ResignRequest{Leader: won.GetLeader()})
	g.must(errors.Join(err, <-second))
	sees("l/2", "")
	if _, err = election.Proclaim(ctx, proclamation); status.Convert(err).Message() != "election: not leader" {
		t.Errorf("the former leader's proclamation got %v", err)
	}
}
