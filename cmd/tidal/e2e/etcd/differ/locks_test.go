package differ_test

import (
	"context"
	"fmt"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3election/v3electionpb"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3lock/v3lockpb"
	"google.golang.org/protobuf/proto"
)

// queue is the name of the lock and the election. Only contend writes below it, and other requests may read and delete there.
var queue = []byte("q")

// contend makes a call of the services Lock and Election. The queue has at most one row between the steps, which keeps
// the number of rows within that for which etcd sorts stably.
func (r *run) contend(ctx context.Context) error {
	leader := &v3electionpb.LeaderKey{Name: queue, Key: []byte("q/none"), Rev: r.rev, Lease: r.lease()}
	if len(r.leaders) > 0 {
		leader = r.leaders[len(r.leaders)-1-r.IntN(min(len(r.leaders), 2))]
	}
	if r.oneIn(20) {
		leader = nil
	}
	switch r.IntN(7) {
	case 0:
		return r.both(ctx, "v3electionpb.Election/Leader", &v3electionpb.LeaderRequest{Name: queue}, &v3electionpb.LeaderResponse{})
	case 1:
		return r.both(ctx, "v3electionpb.Election/Proclaim", &v3electionpb.ProclaimRequest{Leader: leader, Value: r.value()}, &v3electionpb.ProclaimResponse{})
	case 2:
		return r.both(ctx, "v3electionpb.Election/Resign", &v3electionpb.ResignRequest{Leader: leader}, &v3electionpb.ResignResponse{})
	case 3:
		return r.both(ctx, "v3lockpb.Lock/Unlock", &v3lockpb.UnlockRequest{Key: fmt.Appendf(nil, "q/%x", r.lease())}, &v3lockpb.UnlockResponse{})
	case 4:
		lease := r.lease()
		return r.enter(ctx, lease, "v3lockpb.Lock/Lock", &v3lockpb.LockRequest{Name: queue, Lease: lease}, &v3lockpb.LockResponse{})
	}
	lease := r.lease()
	return r.enter(ctx, lease, "v3electionpb.Election/Campaign", &v3electionpb.CampaignRequest{Name: queue, Lease: lease, Value: r.value()}, &v3electionpb.CampaignResponse{})
}

// enter makes a call that waits if another lease holds the lock. It then unlocks for that lease, once the call has its row.
func (r *run) enter(ctx context.Context, lease int64, method string, req, empty proto.Message) error {
	rows := &pb.RangeRequest{Key: []byte("q/"), RangeEnd: []byte("q0")}
	held, err := pb.NewKVClient(r.sides[0].conn).Range(ctx, rows)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(ctx)
	var unlocking sync.WaitGroup
	defer unlocking.Wait()
	defer cancel()
	if len(held.GetKvs()) > 0 && held.GetKvs()[0].GetLease() != lease {
		r.tally["Lock or Campaign behind a holder"]++
		for _, s := range r.sides {
			unlocking.Go(func() { s.unlockBefore(ctx, rows, held.GetKvs()[0].GetKey()) })
		}
	}
	if err = r.both(ctx, method, req, empty); err != nil {
		return err
	}
	return r.both(ctx, "KV/Range", rows, &pb.RangeResponse{})
}

// unlockBefore unlocks once a waiter is in the queue, unless ctx ends first.
func (s *side) unlockBefore(ctx context.Context, rows *pb.RangeRequest, holder []byte) {
	for ; ctx.Err() == nil; <-time.After(time.Millisecond) {
		if now, _ := pb.NewKVClient(s.conn).Range(ctx, rows); now.GetCount() == 2 {
			_, _ = v3lockpb.NewLockClient(s.conn).Unlock(ctx, &v3lockpb.UnlockRequest{Key: holder}) // the waiter shows a failure
			return
		}
	}
}
