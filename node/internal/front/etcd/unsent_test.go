package etcd_test

import (
	"context"
	"io"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"

	"tidal/node/internal/format/history"
)

// largeRig answers each range with 30 MiB, of which its table has room for two.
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
		post := func() io.ReadCloser {
			resp, err := g.web.Post("http://a/v3/kv/range", "", strings.NewReader(`{"key":"aw=="}`))
			must(t, err)
			return resp.Body
		}
		startRange(t.Context(), t, g.dial(grpc.WithStaticStreamWindowSize(64<<10)))
		unread := post()
		defer unread.Close()
		begun := time.Now()
		read := post()
		defer read.Close()
		size, err := io.Copy(io.Discard, read)
		if took := time.Since(begun); err != nil || size < 40<<20 || took < 2*time.Second || took > 3*time.Second {
			t.Errorf("%d bytes after %v: %v", size, took, err)
		}
		<-time.After(time.Second)
		if u := g.Answers(); u.Disconnected != 2 || u.Bytes != 0 {
			t.Errorf("%+v", u)
		}
	})
}
