package etcd_test

import (
	"context"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"tidal/node/api"
)

// openWatch opens a stream with one watch, which lasts until ctx ends.
func openWatch(ctx context.Context, conn *grpc.ClientConn) error {
	stream, err := pb.NewWatchClient(conn).Watch(ctx)
	if err != nil {
		return err
	}
	// Recv has the cause of a failure.
	_ = stream.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: &pb.WatchCreateRequest{Key: []byte("k")}}})
	_, err = stream.Recv()
	return err
}

func TestClientThatLeaksStreamsIsRefusedAndKeepsOutNoOther(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const free, share = 4, 5
		g := newRig(t)
		g.etcd.LimitStreams(share + 2)
		leaking := g.dial()
		leaked, closeLeaked := context.WithCancel(t.Context())
		defer closeLeaked()
		for range free + share {
			must(t, openWatch(leaked, leaking))
		}
		err := openWatch(leaked, leaking)
		if status.Code(err) != codes.ResourceExhausted || !strings.Contains(err.Error(), "too many open watch and keep-alive streams") {
			t.Fatalf("a stream beyond the client's share: %v", err)
		}
		other := g.dial()
		for range free {
			must(t, openWatch(t.Context(), other))
		}
		must(t, put(t.Context(), leaking))

		closeLeaked()
		synctest.Wait()
		for range free + share {
			must(t, openWatch(t.Context(), leaking))
		}
	})
}

// renewingStream returns a keep-alive stream that has had its first renewal.
func (g *rig) renewingStream(t *testing.T) pb.Lease_LeaseKeepAliveClient {
	t.Helper()
	stream, err := pb.NewLeaseClient(g.dial()).LeaseKeepAlive(t.Context())
	must(t, err)
	must(t, stream.Send(&pb.LeaseKeepAliveRequest{ID: 1}))
	_, err = stream.Recv()
	must(t, err)
	return stream
}

func TestRenewalsBeyondTheirBudgetWaitAndAreAllAnswered(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const streams, leases, share = 3, 20, 5
		g := newRig(t)
		g.etcd.LimitRenewals(share + 2)
		var all []pb.Lease_LeaseKeepAliveClient
		for range streams {
			all = append(all, g.renewingStream(t))
		}
		var started atomic.Int64
		release := g.block()
		blocked := g.owner.handle
		g.owner.handle = func(ctx context.Context, req *api.Request) error {
			started.Add(1)
			return blocked(ctx, req)
		}
		for _, stream := range all {
			for id := range int64(leases) {
				must(t, stream.Send(&pb.LeaseKeepAliveRequest{ID: id}))
			}
			synctest.Wait()
		}
		if got := started.Load(); got != streams+share {
			t.Errorf("%d renewals are in progress, want one of each stream and %d more", got, share)
		}
		release()
		for _, stream := range all {
			for id := range int64(leases) {
				resp, err := stream.Recv()
				if err != nil || resp.GetID() != id {
					t.Fatalf("response %d: %v, %v", id, resp, err)
				}
			}
		}
	})
}

func TestStreamThatIsNotReadQueuesFewSmallResponses(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const window, renewals = 64 << 10, 5000
		g := newRig(t)
		stream, err := pb.NewLeaseClient(g.dial(grpc.WithStaticStreamWindowSize(window))).LeaseKeepAlive(t.Context())
		must(t, err)
		for range renewals {
			must(t, stream.Send(&pb.LeaseKeepAliveRequest{ID: 1}))
		}
		queued := len(g.reported())
		size := 0
		for range renewals {
			resp, err := stream.Recv()
			must(t, err)
			size = proto.Size(resp) + 5 // with gRPC's header
		}
		if inClient := window / size; queued > inClient+100 {
			t.Errorf("the node has queued %d responses, and the client's window takes %d", queued, inClient)
		}
	})
}
