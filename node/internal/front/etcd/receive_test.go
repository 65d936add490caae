package etcd_test

import (
	"context"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// countedConn counts the bytes that a client has sent.
type countedConn struct {
	net.Conn

	sent *atomic.Int64
}

func (c countedConn) Write(p []byte) (int, error) {
	n, err := c.Conn.Write(p)
	c.sent.Add(int64(n))
	return n, err
}

func TestLargeRequestsStayInTheClientUntilTheyHaveRoom(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const callers, size = 32, 1 << 20
		g := newRig(t)
		g.rows.Bodies().Limit = 4 * size
		var sent atomic.Int64
		conn := g.dial(grpc.WithContextDialer(func(ctx context.Context, _ string) (net.Conn, error) {
			nc, err := g.port.DialContext(ctx)
			return countedConn{nc, &sent}, err
		}))
		release := g.block()
		request := &pb.PutRequest{Key: []byte("k"), Value: make([]byte, size)}
		var running sync.WaitGroup
		for range callers {
			running.Go(func() {
				if _, err := pb.NewKVClient(conn).Put(t.Context(), request); err != nil {
					t.Errorf("a large put: %v", err)
				}
			})
		}
		<-time.After(time.Second)
		if got, most := sent.Load(), g.rows.Bodies().Limit+callers*(64<<10); got > most {
			t.Errorf("the node has taken %d bytes, want at most %d", got, most)
		}
		small := startPut(t, conn)
		release()
		must(t, <-small)
		running.Wait()
	})
}

func TestCallsBeyondTheirBudgetAreRefused(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g := newRig(t)
		g.etcd.LimitCalls(10)
		conn, release := g.dial(), g.block()
		var results []<-chan error
		for range 20 {
			results = append(results, startPut(t, conn))
		}
		release()
		counts := map[codes.Code]int{}
		for _, result := range results {
			counts[status.Code(<-result)]++
		}
		if counts[codes.OK] != 7 || counts[codes.ResourceExhausted] != 13 {
			t.Errorf("one client may have three quarters of 10 calls, but the results are %v", counts)
		}
		must(t, put(t.Context(), conn))
	})
}

func TestMessageBeyondTheLimitGetsTheErrorOfGRPC(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		_, err := pb.NewKVClient(newRig(t).dial()).Put(t.Context(), &pb.PutRequest{Value: make([]byte, 2<<20)})
		requireStatus(t, err, status.Error(codes.ResourceExhausted, "grpc: received message larger than max (2097157 vs. 2097152)"))
	})
}

func TestCompressedMessagesAreServedUpToTheLimit(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		client := pb.NewKVClient(newRig(t).dial(grpc.WithDefaultCallOptions(grpc.UseCompressor("gzip"))))
		for size, want := range map[int]codes.Code{0: codes.OK, 1 << 20: codes.OK, 2 << 20: codes.ResourceExhausted} {
			if _, err := client.Put(t.Context(), &pb.PutRequest{Key: []byte("k"), Value: make([]byte, size)}); status.Code(err) != want {
				t.Errorf("a value of %d bytes: %v", size, err)
			}
		}
	})
}

func TestCompressedMessageHoldsMemoryForItsPlainSize(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const size = 1 << 20
		g := newRig(t)
		client := pb.NewKVClient(g.dial(grpc.WithDefaultCallOptions(grpc.UseCompressor("gzip"))))
		release := g.block()
		time.AfterFunc(time.Second, func() {
			defer release()
			if held := g.rows.Bodies().Held(); held < size {
				t.Errorf("a value of %d bytes holds only %d", size, held)
			}
		})
		_, err := client.Put(t.Context(), &pb.PutRequest{Key: []byte("k"), Value: make([]byte, size)})
		must(t, err)
	})
}

// tricklingConn sends some bytes at once, and then 500 bytes a second, which satisfies the node's pings.
type tricklingConn struct {
	net.Conn

	quick int
}

func (c *tricklingConn) Write(p []byte) (int, error) {
	n, err := c.Conn.Write(p[:min(len(p), c.quick)])
	c.quick -= n
	for ; err == nil && n < len(p); n = min(n+500, len(p)) {
		<-time.After(time.Second)
		_, err = c.Conn.Write(p[n:min(n+500, len(p))])
	}
	return n, err
}

func TestLargeMessageHoldsMemoryOnlyAfterItsFirstPartAndNotForEver(t *testing.T) {
	t.Parallel()
	for sent, holds := range map[int]bool{20_000: false, 100_000: true} {
		synctest.Test(t, func(t *testing.T) {
			g := newRig(t)
			conn := g.dial(grpc.WithContextDialer(func(ctx context.Context, _ string) (net.Conn, error) {
				nc, err := g.port.DialContext(ctx)
				return &tricklingConn{nc, sent}, err
			}))
			time.AfterFunc(time.Second, func() {
				if held := g.Bodies(); (held > 0) != holds {
					t.Errorf("after %d bytes, the message holds %d", sent, held)
				}
			})
			begun := time.Now()
			_, err := pb.NewKVClient(conn).Put(t.Context(), &pb.PutRequest{Key: []byte("k"), Value: make([]byte, 1<<20)})
			<-time.After(time.Minute)
			if took := time.Since(begun); err == nil || took > 20*time.Minute || g.Bodies() != 0 {
				t.Errorf("after %v, %d bytes are held: %v", took, g.Bodies(), err)
			}
		})
	}
}
