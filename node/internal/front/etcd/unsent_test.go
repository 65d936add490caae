package etcd_test

import (
	"context"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"

	"tidal/node/api"
	"tidal/node/internal/format/history"
	"tidal/node/internal/rows/kv"
	"tidal/node/internal/sys/quota"
)

// largeRig answers each range with 30 MiB.
func largeRig(t *testing.T) *rig {
	t.Helper()
	g := newRig(t)
	g.owner.rows = slices.Repeat([]history.Row{{Key: "k", Value: make([]byte, 1<<20)}}, 30)
	return g
}

// startRange sends a range, whose answer stays in the node until it is received.
func startRange(ctx context.Context, t *testing.T, conn *grpc.ClientConn) grpc.ClientStream {
	t.Helper()
	stream, err := conn.NewStream(ctx, &grpc.StreamDesc{ServerStreams: true}, pb.KV_Range_FullMethodName, grpc.MaxCallRecvMsgSize(1<<30))
	must(t, err)
	must(t, stream.SendMsg(&pb.RangeRequest{Key: []byte("k")}))
	synctest.Wait()
	return stream
}

func TestLargeResponseHoldsItsRoomUntilItIsReadOrItsCallEnds(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g := largeRig(t)
		conn := g.dial(grpc.WithStaticStreamWindowSize(64 << 10))
		for _, how := range []string{"read", "cancelled", "closed"} {
			ctx, cancel := context.WithCancel(t.Context())
			stream := startRange(ctx, t, conn)
			if held := g.Answers().Bytes; held < 30<<20 {
				t.Errorf("before it is %s, it holds %d bytes", how, held)
			}
			switch how {
			case "read":
				must(t, stream.RecvMsg(&pb.RangeResponse{}))
			case "cancelled":
				cancel()
			default:
				must(t, conn.Close())
			}
			synctest.Wait()
			if g.Bodies() != 0 {
				t.Errorf("after it is %s, it holds %d bytes", how, g.Bodies())
			}
			cancel()
		}
	})
}

func TestClientsThatDoNotReadGiveWayOnBothProtocols(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g := largeRig(t)
		startRange(t.Context(), t, g.dial(grpc.WithStaticStreamWindowSize(64<<10)))
		unread, err := g.web.Post("http://a/v3/kv/range", "", strings.NewReader(`{"key":"aw=="}`))
		must(t, err)
		defer unread.Body.Close()
		g.rows.Answers().Reserve(quota.Holder{Client: api.Principal{Name: "x"}}).Try(128 << 20)
		ctx, cancel := context.WithTimeout(t.Context(), 31*time.Second)
		defer cancel()
		must(t, g.rows.Answers().Reserve(quota.Holder{Table: "y"}).Wait(ctx, 256<<20))
		<-time.After(time.Second)
		if u := g.Answers(); u.Disconnected != 2 {
			t.Errorf("%+v", u)
		}
	})
}

func TestResponseThatADrainCutsOffCountsAsCut(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g := largeRig(t)
		stream := startRange(t.Context(), t, g.dial(grpc.WithStaticStreamWindowSize(64<<10)))
		g.DrainEtcdClients()
		<-time.After(5 * time.Second)
		cut := slices.DeleteFunc(g.reported(), func(o kv.Outcome) bool { return !o.Cut })
		if err := stream.RecvMsg(&pb.RangeResponse{}); err == nil || len(cut) != 1 {
			t.Errorf("the client gets %v, and %d requests count as cut", err, len(cut))
		}
	})
}
