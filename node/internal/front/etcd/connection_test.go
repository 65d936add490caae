package etcd_test

import (
	"context"
	"crypto/ed25519"
	"crypto/tls"
	"crypto/x509"
	"io"
	"math/big"
	"net"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/connectivity"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/keepalive"
	"google.golang.org/grpc/status"
)

func put(ctx context.Context, conn *grpc.ClientConn) error {
	_, err := pb.NewKVClient(conn).Put(ctx, &pb.PutRequest{Key: []byte("k")})
	return err
}

// startPut returns the result of a put that has reached the server.
func startPut(t *testing.T, conn *grpc.ClientConn) <-chan error {
	t.Helper()
	done := make(chan error, 1)
	go func() { done <- put(t.Context(), conn) }()
	synctest.Wait()
	return done
}

func startWatch(t *testing.T, conn *grpc.ClientConn) pb.Watch_WatchClient {
	t.Helper()
	stream, err := pb.NewWatchClient(conn).Watch(t.Context())
	must(t, err)
	if resp := create(t, stream, &pb.WatchCreateRequest{Key: []byte("k")}); !resp.GetCreated() || resp.GetCanceled() {
		t.Fatalf("the watch was not created: %v", resp)
	}
	return stream
}

func create(t *testing.T, stream pb.Watch_WatchClient, req *pb.WatchCreateRequest) *pb.WatchResponse {
	t.Helper()
	must(t, stream.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: req}}))
	resp, err := stream.Recv()
	must(t, err)
	return resp
}

func requireState(t *testing.T, conn *grpc.ClientConn, want connectivity.State) {
	t.Helper()
	synctest.Wait()
	if conn.GetState() != want {
		t.Fatalf("the connection is %v, want %v", conn.GetState(), want)
	}
}

func TestDrainFinishesCallsAndEndsStreamsWithUnavailable(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g := newRig(t)
		conn, release := g.dial(), g.block()
		watching, putting := startWatch(t, conn), startPut(t, conn)
		renewing, err := pb.NewLeaseClient(conn).LeaseKeepAlive(t.Context())
		must(t, err)
		must(t, renewing.Send(&pb.LeaseKeepAliveRequest{ID: 1}))

		g.DrainExisting()
		g.Draining()
		requireState(t, conn, connectivity.Ready) // the client would come straight back
		if !g.Settled(time.Second) {
			t.Error("a restart waits for an HTTP/2 connection while the port still accepts")
		}
		g.DrainEtcdClients()
		requireState(t, conn, connectivity.Idle)

		_, err = watching.Recv()
		requireStatus(t, err, rpctypes.ErrGRPCStopped)
		<-time.After(3 * time.Second)
		if g.Quiet(time.Second) {
			t.Error("the server is quiet during a call")
		}
		release()
		must(t, <-putting)
		_, err = renewing.Recv()
		must(t, err)
		_, err = renewing.Recv()
		requireStatus(t, err, rpctypes.ErrGRPCStopped)
		synctest.Wait()
		if !g.Quiet(time.Second) || g.Connections() != 0 {
			t.Errorf("%d connections are left", g.Connections())
		}
		for _, o := range g.reported() {
			if o.Code != "" || o.Cut {
				t.Errorf("the drain is reported as %+v", o)
			}
		}
	})
}

func TestDrainClosesFrozenClientAfterASecond(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g := newRig(t)
		nc, err := g.port.Dial()
		must(t, err)
		defer nc.Close()
		const emptySettings = "\x00\x00\x00\x04\x00\x00\x00\x00\x00"
		_, err = io.WriteString(nc, "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"+emptySettings)
		must(t, err)
		synctest.Wait()
		g.DrainEtcdClients()
		<-time.After(900 * time.Millisecond)
		if g.Connections() != 1 {
			t.Fatal("the client had no time to read the GOAWAY")
		}
		<-time.After(400 * time.Millisecond)
		if g.Connections() != 0 {
			t.Error("the connection is still open")
		}
	})
}

// frozenConn is the connection of a client that is not scheduled: it sees no input until thawed is closed, and its
// kernel takes its output.
type frozenConn struct {
	net.Conn

	frozen *atomic.Bool
	thawed chan struct{}
}

func (c frozenConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	if c.frozen.Load() {
		<-c.thawed
	}
	return n, err
}

func (c frozenConn) Write(p []byte) (int, error) {
	_, _ = c.Conn.Write(p)
	return len(p), nil
}

func TestSlowClientRepeatsWriteThatMetClosedConnection(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g := newRig(t)
		var frozen atomic.Bool
		thawed := make(chan struct{})
		conn := g.dial(grpc.WithContextDialer(func(ctx context.Context, _ string) (net.Conn, error) {
			nc, err := g.port.DialContext(ctx)
			return frozenConn{nc, &frozen, thawed}, err
		}))
		must(t, put(t.Context(), conn))
		<-time.After(time.Second)
		frozen.Store(true)
		g.Recycle()
		<-time.After(4500 * time.Millisecond)
		if g.Connections() != 0 {
			t.Error("the connection is still open")
		}
		putting := startPut(t, conn)
		close(thawed)
		must(t, <-putting)
		if got := g.reported(); len(got) != 2 {
			t.Errorf("%d puts were served, want 2", len(got))
		}
	})
}

func TestChangeOfRootsSpreadsReconnections(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const clients = 64
		g := newRig(t)
		for range clients {
			must(t, put(t.Context(), g.dial()))
		}
		now := <-time.After(30 * time.Second)
		g.Recycle()
		g.Tidy(now)
		<-time.After(1500 * time.Millisecond)
		if g.Connections() == 0 || g.Connections() == clients {
			t.Errorf("%d of %d connections are left after half the time", g.Connections(), clients)
		}
		<-time.After(2 * time.Second)
		if g.Connections() != 0 {
			t.Errorf("%d connections are left", g.Connections())
		}
	})
}

func TestConnectionAfterDrainIsNeverReady(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g := newRig(t)
		g.DrainEtcdClients()
		<-time.After(time.Millisecond)
		conn := g.dial()
		conn.Connect()
		requireState(t, conn, connectivity.TransientFailure)
	})
}

func TestConnectionIsNotReadyUntilNodeServes(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g := newStartingRig(t)
		g.listen(nil)
		conn := g.dial()
		putting := startPut(t, conn)
		<-time.After(time.Second)
		requireState(t, conn, connectivity.Connecting)
		g.OpenHTTP2()
		must(t, <-putting)
	})
}

func TestSlowStartHoldsNoClientForLong(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g, begun := newStartingRig(t), time.Now()
		g.listen(nil)
		for range 2 {
			if err := put(t.Context(), g.dial()); status.Code(err) != codes.Unavailable || time.Since(begun) != 2*time.Second {
				t.Errorf("got %v after %v", err, time.Since(begun))
			}
		}
	})
}

func TestCallThatOutlastsStopIsReportedAsCut(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g := newRig(t)
		g.block()
		putting := startPut(t, g.dial())
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
		defer cancel()
		g.EndStreams(ctx)
		if got := g.reported(); len(got) != 1 || !got[0].Cut || got[0].Took != 5*time.Second {
			t.Errorf("reported %+v, want one request that was cut after 5 s", got)
		}
		if err := <-putting; status.Code(err) != codes.Unavailable {
			t.Errorf("the client got %v", err)
		}
	})
}

func TestIdleConnectionWithPingsStaysOpen(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g := newRig(t)
		conn := g.dial(grpc.WithKeepaliveParams(keepalive.ClientParameters{Time: 10 * time.Second, PermitWithoutStream: true}))
		must(t, put(t.Context(), conn))
		for range 10 {
			g.Tidy(<-time.After(time.Minute))
			requireState(t, conn, connectivity.Ready)
		}
	})
}

func TestClientMayPingAtAnyRate(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var raw net.Conn
		g := newRig(t)
		conn := g.dial(grpc.WithContextDialer(func(ctx context.Context, _ string) (_ net.Conn, err error) {
			raw, err = g.port.DialContext(ctx)
			return raw, err
		}))
		must(t, put(t.Context(), conn))
		for range 10 {
			<-time.After(time.Second)    // grpc-go's own client pings at most every 10 s
			ping := [17]byte{2: 8, 3: 6} // a frame of 8 bytes and type 6
			_, err := raw.Write(ping[:])
			must(t, err)
		}
		synctest.Wait()
		requireState(t, conn, connectivity.Ready)
	})
}

func TestConnectionBudgetDisplacesIdleConnectionsButNoWatch(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g := newStartingRig(t)
		g.LimitConnections(12) // admits 7 of one client
		g.OpenHTTP2()
		g.listen(nil)
		var watchers []*grpc.ClientConn
		for range 6 {
			watchers = append(watchers, g.dial())
			startWatch(t, watchers[len(watchers)-1])
		}
		<-time.After(time.Second)
		idle := g.dial()
		must(t, put(t.Context(), idle))
		startWatch(t, g.dial())
		requireState(t, idle, connectivity.Idle)
		if err := put(t.Context(), g.dial()); status.Code(err) != codes.Unavailable {
			t.Errorf("a connection beyond the limit got %v", err)
		}
		for _, conn := range watchers {
			requireState(t, conn, connectivity.Ready)
		}
	})
}

func certificate(t *testing.T, life time.Duration) tls.Certificate {
	t.Helper()
	public, private, err := ed25519.GenerateKey(nil)
	must(t, err)
	template := &x509.Certificate{SerialNumber: big.NewInt(1), NotAfter: time.Now().Add(life)}
	der, err := x509.CreateCertificate(nil, template, template, public, private)
	must(t, err)
	return tls.Certificate{Certificate: [][]byte{der}, PrivateKey: private}
}

func newTLSRig(t *testing.T) *rig {
	t.Helper()
	g := newStartingRig(t)
	g.OpenHTTP2()
	g.listen(&tls.Config{Certificates: []tls.Certificate{certificate(t, time.Hour)}, ClientAuth: tls.RequestClientCert, NextProtos: []string{"http/1.1", "h2"}})
	return g
}

func (g *rig) dialTLS(protocols []string, certificates ...tls.Certificate) *grpc.ClientConn {
	return g.dial(grpc.WithTransportCredentials(credentials.NewTLS(&tls.Config{InsecureSkipVerify: true, NextProtos: protocols, Certificates: certificates})))
}

func TestClientThatAlsoOffersHTTP1IsServed(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		must(t, put(t.Context(), newTLSRig(t).dialTLS([]string{"http/1.1"}, certificate(t, time.Hour))))
	})
}

func TestClientWithoutCertificateIsRefusedAndDisconnected(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g := newTLSRig(t)
		conn := g.dialTLS(nil)
		if err := put(t.Context(), conn); status.Code(err) != codes.Unauthenticated {
			t.Errorf("got %v", err)
		}
		g.Tidy(<-time.After(time.Minute))
		requireState(t, conn, connectivity.Idle)
	})
}

func TestClientReconnectsOnceBeforeItsCertificateExpires(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g := newTLSRig(t)
		conn := g.dialTLS(nil, certificate(t, time.Minute))
		must(t, put(t.Context(), conn))
		g.Tidy(<-time.After(45 * time.Second))
		requireState(t, conn, connectivity.Ready)
		g.Tidy(<-time.After(10 * time.Second))
		requireState(t, conn, connectivity.Idle)

		watching := startWatch(t, conn) // with the same certificate
		g.Tidy(<-time.After(time.Second))
		requireState(t, conn, connectivity.Ready)
		<-time.After(5 * time.Second)
		if err := put(t.Context(), conn); status.Code(err) != codes.Unauthenticated {
			t.Errorf("a put after the expiry got %v", err)
		}
		g.Tidy(time.Now())
		for {
			if _, err := watching.Recv(); err != nil {
				requireStatus(t, err, rpctypes.ErrGRPCStopped)
				return
			}
		}
	})
}
