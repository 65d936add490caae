package etcd_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/metadata"

	"tidal/node/api"
	"tidal/node/internal/format/history"
)

// outage takes the owner away for a minute.
func (g *rig) outage() {
	g.owner.away.Store(true)
	time.AfterFunc(time.Minute, func() { g.owner.away.Store(false) })
}

func createRequest(id int64) *pb.WatchRequest {
	return &pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: &pb.WatchCreateRequest{Key: []byte("k"), WatchId: id}}}
}

func cancelRequest(id int64) *pb.WatchRequest {
	return &pb.WatchRequest{RequestUnion: &pb.WatchRequest_CancelRequest{CancelRequest: &pb.WatchCancelRequest{WatchId: id}}}
}

func TestWatchRequestsWaitThroughAnOutageAndACancellationPassesThem(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g := newRig(t)
		stream, err := pb.NewWatchClient(g.dial()).Watch(t.Context())
		must(t, err)
		expect := func(id int64, created, cancelled bool) {
			t.Helper()
			resp, failed := stream.Recv()
			if failed != nil || resp.GetWatchId() != id || resp.GetCreated() != created || resp.GetCanceled() != cancelled {
				t.Fatalf("got %v, %v", resp, failed)
			}
		}
		must(t, stream.Send(createRequest(1)))
		expect(1, true, false)
		g.outage()
		for _, req := range []*pb.WatchRequest{createRequest(2), createRequest(2), cancelRequest(2), createRequest(3)} {
			must(t, stream.Send(req))
		}
		for range 200 {
			must(t, stream.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_ProgressRequest{ProgressRequest: &pb.WatchProgressRequest{}}}))
		}
		must(t, stream.Send(cancelRequest(1)))
		expect(1, false, true)
		expect(2, true, false)
		expect(-1, true, true)
		expect(2, false, true)
		expect(3, true, false)
		expect(-1, false, false)
	})
}

func TestRenewalWaitsThroughAnOutageUnlessItIsTheLastOrRequiresALeader(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g := newRig(t)
		open, last := g.renewingStream(t), g.renewingStream(t)
		ctx := metadata.AppendToOutgoingContext(t.Context(), rpctypes.MetadataRequireLeaderKey, rpctypes.MetadataHasLeader)
		strict, err := pb.NewLeaseClient(g.dial()).LeaseKeepAlive(ctx)
		must(t, err)
		g.outage()
		for _, stream := range []pb.Lease_LeaseKeepAliveClient{open, last, strict} {
			must(t, stream.Send(&pb.LeaseKeepAliveRequest{ID: 1}))
		}
		must(t, last.CloseSend())
		_, err = last.Recv()
		requireStatus(t, err, rpctypes.ErrGRPCTimeout)
		_, err = strict.Recv()
		requireStatus(t, err, rpctypes.ErrGRPCNoLeader)
		_, err = open.Recv()
		must(t, err)
	})
}

func TestSlowRenewalHoldsUpNoOther(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g := newRig(t)
		g.owner.handle = func(_ context.Context, req *api.Request) error {
			q, err := history.DecodeLeaseRequest(req.Value)
			if q.ID == 1 {
				<-time.After(time.Second)
			}
			return err
		}
		stream, err := pb.NewLeaseClient(g.dial()).LeaseKeepAlive(t.Context())
		must(t, err)
		must(t, stream.Send(&pb.LeaseKeepAliveRequest{ID: 1}))
		must(t, stream.Send(&pb.LeaseKeepAliveRequest{ID: 2}))
		for _, id := range []int64{2, 1} {
			if resp, failed := stream.Recv(); resp.GetID() != id {
				t.Errorf("got %v, %v; want lease %d", resp, failed, id)
			}
		}
	})
}
