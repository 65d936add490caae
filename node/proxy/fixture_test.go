//go:build unix

package proxy_test

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"io"
	"log/slog"
	"net"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"tidal/cmd/tidal/e2e/inmemory"
	"tidal/node/api"
	"tidal/node/client"
	"tidal/node/proxy"
)

const (
	table = api.DefaultEtcdTable
	// slowKey marks the requests that the network holds up between the proxy and the node.
	slowKey = "slow-key"
)

// fixture is a proxy in front of a real node with one history table.
type fixture struct {
	*testing.T

	nodePort, proxyPort *inmemory.Port
	direct              *client.Client   // of the node
	rows                *client.Client   // of the proxy; it never retries
	etcd                *grpc.ClientConn // to the proxy
	stopProxy           func()
	readyCalls          atomic.Int64

	// Faults between the proxy and the node:
	link          *inmemory.SlowLink            // may be nil
	down          atomic.Bool                   // nothing reaches the node
	revoked       atomic.Bool                   // the node refuses the proxy's certificate
	successor     atomic.Pointer[inmemory.Port] // has taken the node's address
	answersToLose atomic.Int64                  // of the next writes
	held          atomic.Int64                  // requests for slowKey that the proxy has sent
	release       chan struct{}                 // closed to let them reach the node
}

// withProxy runs a test in virtual time.
func withProxy(t *testing.T, test func(f *fixture)) {
	t.Helper()
	withProxyOver(t, nil, test)
}

// withProxyOver is withProxy with a slow link between the proxy and the node, unless that is nil.
func withProxyOver(t *testing.T, link *inmemory.SlowLink, test func(f *fixture)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		f := &fixture{T: t, link: link, proxyPort: inmemory.NewPort("127.0.0.1", 2), release: make(chan struct{})}
		f.startNode()
		f.create(table)
		f.startProxy()
		test(f)
	})
}

func (f *fixture) startNode() {
	f.nodePort = inmemory.StartNode(f.T)
	f.direct = f.newClient(client.Options{Endpoints: []string{f.nodePort.URL()}, Dial: f.nodePort.Dial})
}

func (f *fixture) proxyOptions(l net.Listener) proxy.Options {
	dial := f.dialWithFaults
	if f.link != nil {
		dial = f.link.Over(f.T, dial)
	}
	return proxy.Options{
		Listener: l, Cluster: client.Options{Endpoints: []string{f.nodePort.URL()}, Dial: dial},
		Progress: time.Second, Ready: func() { f.readyCalls.Add(1) }, Log: slog.New(slog.DiscardHandler),
	}
}

func (f *fixture) startProxy() {
	f.stopProxy = f.start(func(ctx context.Context) error { return proxy.Run(ctx, f.proxyOptions(f.proxyPort)) })
	f.rows = f.newClient(client.Options{Endpoints: []string{f.proxyPort.URL()}, Dial: f.proxyPort.Dial, Once: true})
	var err error
	f.etcd, err = grpc.NewClient("passthrough:///"+f.proxyPort.Addr().String(),
		grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithContextDialer(func(ctx context.Context, address string) (net.Conn, error) {
			return f.proxyPort.Dial(ctx, "tcp", address)
		}))
	f.check(err)
	f.Cleanup(func() { f.etcd.Close() })
	f.awaitHealth("ok")
}

// start runs a server until stop is called or the test ends. Servers stop in the reverse order of their starts.
func (f *fixture) start(run func(context.Context) error) (stop func()) {
	ctx, cancel := context.WithCancel(context.WithoutCancel(f.Context()))
	var running sync.WaitGroup
	running.Go(func() {
		if err := run(ctx); err != nil {
			f.Error(err)
		}
	})
	f.Cleanup(running.Wait)
	f.Cleanup(cancel)
	return cancel
}

func (f *fixture) newClient(o client.Options) *client.Client {
	c, err := client.New(o)
	f.check(err)
	f.Cleanup(c.Close)
	return c
}

func (f *fixture) check(err error) {
	f.Helper()
	if err != nil {
		f.Fatal(err)
	}
}

func (f *fixture) create(name string) {
	f.Helper()
	_, _, err := f.direct.PutTable(f.Context(), name, api.TableSettings{History: "1h"})
	f.check(err)
}

// awaitHealth waits until the proxy reports a status.
func (f *fixture) awaitHealth(want string) {
	f.Helper()
	deadline := time.Now().Add(30 * time.Second)
	for {
		health, err := f.rows.Health(f.Context(), f.proxyPort.URL())
		if health.Status == want {
			return
		}
		if time.Now().After(deadline) {
			f.Fatalf("the proxy's health is %+v, %v; want %s", health, err, want)
		}
		<-time.After(100 * time.Millisecond)
	}
}

func (f *fixture) portInUse() *inmemory.Port { return cmp.Or(f.successor.Load(), f.nodePort) }

func (f *fixture) dialWithFaults(ctx context.Context, network, address string) (net.Conn, error) {
	if f.down.Load() {
		return nil, &net.OpError{Op: "dial", Net: network, Err: syscall.ECONNREFUSED}
	}
	if f.revoked.Load() {
		return nil, &net.OpError{Op: "remote error", Err: errors.New("tls: bad certificate")}
	}
	port := f.portInUse()
	c, err := port.Dial(ctx, network, address)
	if err != nil {
		return nil, err
	}
	return &faultyConn{Conn: c, f: f, port: port}, nil
}

// faultyConn is a connection from the proxy to the node, with the faults of its fixture.
type faultyConn struct {
	net.Conn

	f           *fixture
	port        *inmemory.Port
	losesAnswer atomic.Bool
}

func (c *faultyConn) Write(b []byte) (int, error) {
	if c.f.down.Load() || c.f.revoked.Load() || c.port != c.f.portInUse() {
		return 0, io.ErrClosedPipe
	}
	if bytes.Contains(b, []byte(api.HeaderIdempotency)) && c.f.answersToLose.Load() > 0 {
		c.f.answersToLose.Add(-1)
		c.losesAnswer.Store(true)
	}
	if bytes.Contains(b, []byte(slowKey)) {
		c.f.held.Add(1)
		select {
		case <-c.f.release:
		case <-c.f.Context().Done():
		}
	}
	return c.Conn.Write(b)
}

func (c *faultyConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	if c.losesAnswer.Load() {
		return 0, io.ErrUnexpectedEOF
	}
	return n, err
}
