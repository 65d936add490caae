package etcd_test

import (
	"context"
	"crypto/tls"
	"log/slog"
	"net"
	"net/http"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"
	"google.golang.org/grpc/test/bufconn"

	"tidal/node/api"
	"tidal/node/internal/format/history"
	"tidal/node/internal/front/etcd"
	"tidal/node/internal/front/server"
	"tidal/node/internal/rows/kv"
	"tidal/node/internal/sys/answer"
	"tidal/node/internal/sys/quota"
	"tidal/node/kit/sleep"
)

const revision = 7 // of the rig's table

// owner stands for the router, so that a test decides when and how a request ends. Polls find no changes.
type owner struct {
	kv.Router

	handle func(ctx context.Context, req *api.Request) error
	rows   []history.Row // of the first result of each query
	away   atomic.Bool   // requests wait for an owner in vain
}

func (o *owner) Do(ctx context.Context, req *api.Request) (*api.Response, error) {
	if o.away.Load() {
		sleep.For(ctx, api.Patience)
		return nil, &api.Error{Code: api.CodeNoOwner}
	}
	a := &history.Answer{Header: history.Header{Table: 1, Term: 2, Revision: revision}}
	if req.Op == api.OpPoll {
		if p, _ := history.DecodePoll(req.Value); p.Wait {
			<-ctx.Done()
			return nil, ctx.Err()
		}
	} else if err := o.handle(ctx, req); err != nil {
		return nil, err
	}
	if t, err := history.DecodeTxn(req.Value); err == nil {
		a.Result = resultOf(t)
	}
	if req.Op == api.OpQuery && o.rows != nil {
		a.Result.Results[0].Rows = o.rows
		if err := answer.From(ctx).Await(ctx, len(o.rows)*o.rows[0].Size()); err != nil {
			return nil, err
		}
	}
	if q, err := history.DecodeLeaseRequest(req.Value); err == nil && req.Op == api.OpRenew {
		a.Leases = []history.Lease{{ID: q.ID, TTL: 5}}
	}
	return &api.Response{Value: a.Encode()}, nil
}

func (*owner) Admit(quota.Holder, int) error { return nil }

func resultOf(t *history.Txn) history.Result {
	r := history.Result{Succeeded: true, Results: make([]history.Result, len(t.Then))}
	for i, op := range t.Then {
		if op.Txn != nil {
			r.Results[i] = resultOf(op.Txn)
		}
	}
	return r
}

// rig is the API on the connections of a real server. Its network is in memory, so it runs in a synctest bubble.
type rig struct {
	*server.Server

	t     *testing.T
	owner owner
	rows  *kv.Service
	etcd  *etcd.Service
	full  []string
	port  *bufconn.Listener
	web   *http.Client
	url   string

	unready atomic.Bool

	isRevoked       atomic.Bool  // This applies to the certificates of all clients.
	hasNoRole       atomic.Bool  // So does this.
	identifications atomic.Int64 // This counts the calls of Identify.

	mu       sync.Mutex
	outcomes []kv.Outcome
}

// newStartingRig returns a rig whose node has not got its lease yet.
func newStartingRig(t *testing.T) *rig {
	t.Helper()
	log := slog.New(slog.DiscardHandler)
	g := &rig{t: t, Server: server.NewStarting(server.Startup{Node: "a", Log: log}), port: bufconn.Listen(512 << 10), url: "http://a"}
	g.owner.handle = func(context.Context, *api.Request) error { return nil }
	g.rows = kv.New(kv.Options{
		Node: "a", Router: &g.owner, Level: func() uint64 { return 3 }, NewID: func() api.RequestID { return api.RequestID{1} },
		Report: func(o kv.Outcome) {
			g.mu.Lock()
			defer g.mu.Unlock()
			g.outcomes = append(g.outcomes, o)
		},
	})
	g.etcd = etcd.New(etcd.Options{
		Node: "a", Rows: g.rows, Progress: 5 * time.Second, Log: log, Cluster: func() api.ClusterID { return api.ClusterID{1} },
		Table:     func(string) (etcd.Table, bool) { return etcd.Table{ID: 1, Owner: "a", Term: 2, Full: g.full}, true },
		Ready:     func() bool { return !g.unready.Load() },
		Used:      func(context.Context, api.TableID) (uint64, bool) { return 0, false },
		DiskUsage: func(api.TableID) (uint64, error) { return 0, nil },
		Members: func() []api.Member {
			return []api.Member{
				{Node: "a", Address: "http://old", Lease: &api.Lease{Address: "http://a"}},
				{Node: "down", Address: "http://down"},
				{Node: "leaves", Address: "http://leaves", Leaving: true},
			}
		},
	})
	g.Configure(server.Options{
		Node: "a", Rows: g.rows, Log: log,
		Identify: func(*tls.ConnectionState) (api.Principal, error) {
			g.identifications.Add(1)
			if g.hasNoRole.Load() {
				return api.Principal{}, &api.Error{Code: api.CodeUnauthorized, Message: "the certificate has no role"}
			}
			return api.Principal{Name: "app", Role: api.RoleWriter}, nil
		},
		CheckNotRevoked: func(*tls.ConnectionState) error {
			if g.isRevoked.Load() {
				return &api.Error{Code: api.CodeUnauthorized, Message: "the certificate was revoked"}
			}
			return nil
		},
		Etcd: g.etcd,
	})
	g.Open()
	return g
}

func newRig(t *testing.T) *rig {
	t.Helper()
	g := newStartingRig(t)
	g.OpenHTTP2()
	g.listen(nil)
	return g
}

// listen serves the rig's port, with TLS unless conf is nil. If that has only HTTP/2, the connections are shared ones.
func (g *rig) listen(conf *tls.Config) {
	web, transport := g.HTTPServer(), &http.Transport{DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) { return g.port.DialContext(ctx) }}
	var l net.Listener = g.port
	if conf != nil {
		l = tls.NewListener(offering{l, len(conf.NextProtos) == 1}, conf)
	}
	go func() { _ = web.Serve(l) }()
	g.web = &http.Client{Transport: transport}
	g.t.Cleanup(func() {
		transport.CloseIdleConnections()
		g.EndStreams(g.t.Context()) // that context has ended
		_ = web.Close()
	})
}

// offering is a listener whose clients may have offered HTTP/1.1 besides HTTP/2.
type offering struct {
	net.Listener

	both bool
}

type offeringBoth struct{ net.Conn }

func (offeringBoth) OffersHTTP1() bool { return true }

func (l offering) Accept() (net.Conn, error) {
	nc, err := l.Listener.Accept()
	if l.both {
		nc = offeringBoth{nc}
	}
	return nc, err
}

// dial returns a client that has not connected yet.
func (g *rig) dial(options ...grpc.DialOption) *grpc.ClientConn {
	g.t.Helper()
	conn, err := grpc.NewClient("passthrough:///a", append([]grpc.DialOption{
		grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithContextDialer(func(ctx context.Context, _ string) (net.Conn, error) { return g.port.DialContext(ctx) }),
	}, options...)...)
	must(g.t, err)
	g.t.Cleanup(func() { _ = conn.Close() })
	return conn
}

// block makes requests wait until release is called.
func (g *rig) block() (release func()) {
	released := make(chan struct{})
	g.owner.handle = func(ctx context.Context, _ *api.Request) error {
		select {
		case <-released:
			return nil
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return func() { close(released) }
}

func (g *rig) reported() []kv.Outcome {
	synctest.Wait()
	g.mu.Lock()
	defer g.mu.Unlock()
	return slices.Clone(g.outcomes)
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// requireStatus compares the code and the text of an error, as clients do.
func requireStatus(t *testing.T, got, want error) {
	t.Helper()
	if g, w := status.Convert(got), status.Convert(want); g.Code() != w.Code() || g.Message() != w.Message() {
		t.Fatalf("got the error %v, want %v", got, want)
	}
}
