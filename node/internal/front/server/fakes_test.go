package server_test

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"testing"

	"tidal/node/api"
	"tidal/node/internal/format/wire"
	"tidal/node/internal/front/server"
	"tidal/node/internal/rows/kv"
	"tidal/node/internal/sys/answer"
)

// backend fakes all interfaces of server.Options. It records the last request and returns the
// configured result.
type backend struct {
	kv.Router // Serve and Relay are for peers

	reqMu        sync.Mutex // guards req against concurrent calls on a stream
	req          *api.Request
	born         api.Position // Born that the router would set
	resp         api.Response
	err          error
	panics       bool
	name         string
	settings     api.TableSettings
	created      bool
	health       api.Health
	check        server.Check
	deadline     bool
	order        api.NodeOrder
	hand         api.HandOver
	query        api.TableQuery
	after        string
	more         chan struct{} // closed once there are more events
	action       api.NodeAction
	to           string // node that got the order
	roll         api.RollAction
	rollID       uint64
	change       api.RollChange
	level        uint64        // argument of RaiseLevel
	binary       string        // SHA-256 of the staged or checked binary
	sent         int           // bytes uploaded
	slow         bool          // cluster operations block until their ctx ends
	block        chan struct{} // if not nil, Do waits for it
	entered      chan struct{}
	ignoreCancel bool // Do ignores the end of its ctx

	onRequest func(*api.Request) // called by Do, unless nil
}

// service returns the real entry for row requests, with the backend as its router.
func (b *backend) service() *kv.Service {
	return kv.New(kv.Options{
		Node: "a", Router: b, TableID: b.tableID,
		Level: func() uint64 { return wire.Level3 }, NewID: func() api.RequestID { return api.RequestID{0xee} },
	})
}

func (b *backend) Do(ctx context.Context, req *api.Request) (*api.Response, error) {
	b.reqMu.Lock()
	b.req = req
	b.reqMu.Unlock()
	if b.onRequest != nil {
		b.onRequest(req)
	}
	if b.block != nil {
		b.entered <- struct{}{}
		ended := ctx.Done()
		if b.ignoreCancel {
			ended = nil
		}
		select {
		case <-b.block:
		case <-ended:
			return nil, context.Cause(ctx)
		}
	}
	if b.panics {
		panic("for the test")
	}
	if b.err != nil {
		return nil, b.err
	}
	if req.Born.Index == 0 && b.born.Index != 0 {
		req.Born = b.born
	}
	if err := answer.From(ctx).Await(ctx, len(b.resp.Value)); err != nil {
		return nil, err
	}
	resp := b.resp
	return &resp, nil
}

func (b *backend) await(ctx context.Context) {
	_, b.deadline = ctx.Deadline()
	if b.slow {
		<-ctx.Done()
	}
}

func (b *backend) CreateTable(ctx context.Context, name string, settings api.TableSettings) (api.Table, bool, error) {
	b.name, b.settings = name, settings
	b.await(ctx)
	return api.Table{Name: name, ID: 2}, b.created, b.err
}

func (b *backend) SetReadOnly(ctx context.Context, name string, on bool) (api.Table, error) {
	b.await(ctx)
	return api.Table{Name: name, ID: 2, ReadOnly: on, Replicas: []api.Replica{}}, b.err
}

func (b *backend) SetLimits(ctx context.Context, name string, _ api.LimitsChange) (api.Table, error) {
	b.await(ctx)
	return api.Table{Name: name, ID: 2, Replicas: []api.Replica{}}, b.err
}

func (b *backend) SetZones(ctx context.Context, name string, _ api.Zones) (api.Table, error) {
	b.await(ctx)
	return api.Table{Name: name, ID: 2, Replicas: []api.Replica{}}, b.err
}

func (b *backend) SetRestoreMark(ctx context.Context, name string, _ api.RestoreMark) (api.Table, error) {
	b.await(ctx)
	return api.Table{Name: name, ID: 2, Replicas: []api.Replica{}}, b.err
}

func (*backend) Reached() []api.Reached { return nil }

func (b *backend) Reach(ctx context.Context, _ []api.Reached) error {
	b.await(ctx)
	return b.err
}

func (b *backend) SetHistory(ctx context.Context, name string, h api.History) (api.Table, error) {
	b.name = name
	b.await(ctx)
	return api.Table{Name: name, ID: 2, History: h, Replicas: []api.Replica{}}, b.err
}

func (b *backend) DropTable(ctx context.Context, name string) error {
	b.name = name
	b.await(ctx)
	return b.err
}

func (b *backend) MoveReplica(ctx context.Context, table, from, to string) (api.Table, error) {
	b.name = table + " from " + from + " to " + to
	b.await(ctx)
	return api.Table{Name: table, ID: 2, Replicas: []api.Replica{}}, b.err
}

func (b *backend) HandTable(ctx context.Context, table string, o api.HandOver, by api.Principal) (api.Table, error) {
	b.name, b.hand = table+" for "+by.Name, o
	b.await(ctx)
	return api.Table{Name: table, ID: 2, Owner: o.To, Replicas: []api.Replica{}}, b.err
}

func (b *backend) ReplaceNode(ctx context.Context, node string) error {
	b.name = "replace " + node
	b.await(ctx)
	return b.err
}

func (b *backend) Found(ctx context.Context, members []string) (api.Founded, error) {
	b.name = "found " + strings.Join(members, ",")
	b.await(ctx)
	return api.Founded{Cluster: "prod", Proposer: members[0], Members: members, Without: []string{}}, b.err
}

func (b *backend) Table(ctx context.Context, name string) (api.Table, error) {
	b.name = name
	b.await(ctx)
	return api.Table{Name: name, ID: 2, Owner: "b", Term: 4, Replicas: []api.Replica{}}, b.err
}

func (b *backend) checkTable(ctx context.Context, name string) (api.TableCheck, error) {
	b.name = "check " + name
	b.await(ctx)
	return api.TableCheck{Table: name, ID: 2, Replicas: []api.CheckedReplica{}}, b.err
}

func (b *backend) Tables(context.Context) ([]api.Table, error) { return nil, b.err }
func (b *backend) Status() api.Status                          { return api.Status{Cluster: "prod"} }

func (b *backend) Local(tables bool) api.LocalStatus {
	s := api.LocalStatus{Node: "a", Phase: "serving"}
	if tables {
		s.Tables = []api.LocalTable{{Name: "t"}}
	}
	return s
}

func (b *backend) Window(_ context.Context, q api.TableQuery, _ func(string) bool) (api.Status, error) {
	b.query = q
	return api.Status{Cluster: "prod", Window: &api.Window{Total: 7}}, b.err
}

func (b *backend) After(id string) ([]api.Event, string, <-chan struct{}, error) { //nolint:revive // all four belong together
	b.after = id
	if b.err != nil {
		return nil, "", nil, b.err
	}
	if id == "" {
		return []api.Event{{ID: "a.1.00000000/1", Kind: api.EventLease, Member: "b"}}, "a.1.00000000/1", b.more, nil
	}
	return []api.Event{{ID: "a.1.00000000/2", Kind: api.EventOwner, To: "b"}}, "a.1.00000000/2", nil, nil
}

func (b *backend) Health(c server.Check) api.Health { b.check = c; return b.health }

func (b *backend) tableID(ctx context.Context, name string) (api.TableID, error) {
	if b.slow {
		<-ctx.Done()
		return 0, &api.Error{Code: api.CodeNotReady, Message: "nobody can say"}
	}
	if name != "t" {
		return 0, &api.Error{Code: api.CodeTableNotFound, Message: "there is no table " + name}
	}
	return 2, nil
}

func (b *backend) Nodes(context.Context) ([]api.Node, error) {
	return []api.Node{{Member: api.Member{Node: "a"}, Owned: 2}}, b.err
}

func (b *backend) Rotation() api.Rotation { return api.Rotation{Phase: api.RotateSoak} }

func (b *backend) Rotate(ctx context.Context, r api.Rotation) error {
	b.name = r.Phase + " by " + r.By
	b.await(ctx)
	return b.err
}

func (b *backend) Programs(context.Context) (api.Programs, error) {
	return api.Programs{Node: "a", Staged: []api.Program{}}, b.err
}

func (b *backend) CheckProgram(_ context.Context, sha256 string) (api.Program, error) {
	b.binary = sha256
	return api.Program{SHA256: sha256}, b.err
}

func (b *backend) StageProgram(_ context.Context, sha256 string, content io.Reader) (api.Program, error) {
	n, err := io.Copy(io.Discard, content)
	b.binary, b.sent = sha256, int(n)
	return api.Program{SHA256: sha256}, errors.Join(err, b.err)
}

func (b *backend) Level(ctx context.Context) (api.ClusterLevel, error) {
	b.await(ctx)
	return api.ClusterLevel{Level: 1, Possible: 2, Members: []api.MemberLevels{}}, b.err
}

func (b *backend) RaiseLevel(ctx context.Context, level uint64) (api.ClusterLevel, error) {
	b.name, b.level = "raise", level
	b.await(ctx)
	return api.ClusterLevel{Level: max(level, 2)}, b.err
}

func (b *backend) Deliver(context.Context, api.Delivery) (*api.Certificates, error) {
	return &api.Certificates{Roots: []api.Root{}}, b.err
}

func (b *backend) Revoked() []api.Revocation {
	return []api.Revocation{{Serial: "12ab", Reason: "lost", By: "ann"}}
}

func (b *backend) Revoke(ctx context.Context, r api.Revocation) error {
	b.name = r.Serial + " " + r.Reason + " by " + r.By
	b.await(ctx)
	return b.err
}

func (b *backend) Order(_ context.Context, node string, a api.NodeAction, o api.NodeOrder, by api.Principal) (api.NodeReport, error) {
	b.to, b.action, b.order, b.name = node, a, o, by.Name
	return api.NodeReport{Node: "a", Owned: 2}, b.err
}

func (b *backend) Fresh(ctx context.Context) error {
	b.name = "fresh"
	b.await(ctx)
	return b.err
}

func (b *backend) Requests() api.RequestReport { return api.RequestReport{Node: "a"} }

func (b *backend) Rolls(ctx context.Context) ([]api.Roll, error) {
	b.await(ctx)
	return []api.Roll{{ID: 3}}, b.err
}

func (b *backend) Roll(ctx context.Context, id uint64) (api.Roll, error) {
	b.rollID = id
	b.await(ctx)
	return api.Roll{ID: id}, b.err
}

func (b *backend) ChangeRoll(_ context.Context, a api.RollAction, id uint64, c api.RollChange) (api.Roll, error) {
	b.roll, b.rollID, b.change = a, id, c
	return api.Roll{ID: max(id, 3)}, b.err
}

// fixture is a server with its fakes.
type fixture struct {
	t *testing.T
	*server.Server
	*backend
	log  bytes.Buffer
	base func(net.Listener) context.Context // of the HTTP server; nil: its own
	mu   struct {
		sync.Mutex
		events []server.Event
		audits []server.Audit
	}
	role    api.Role // of a client without TLS, if it is not admin
	client  string   // of a client with that role
	noLanes bool     // net/http serves every request
}

func newFixture(t *testing.T) *fixture {
	t.Helper()
	g := &fixture{t: t, backend: &backend{
		resp:   api.Response{Found: true, Version: api.Version{Table: 2, Index: 18}, Owner: "b", Lag: 5},
		health: api.Health{Status: "ok", Node: "a"},
	}}
	g.Server = server.New(server.Options{
		Node: "a", Rows: g.service(), Tables: g.backend, Revisions: g.backend, State: g.backend, Nodes: g.backend, Members: g.backend, Certs: g.backend, Watch: g.backend, Rolls: g.backend, Level: g.backend, Scale: g.backend, Access: g.backend, Programs: g.backend, TableID: g.tableID, CheckTable: g.checkTable,
		Export: exportThree, Diagnosis: g.backend, Defaults: g.backend,
		Audit: func(a *server.Audit) {
			g.mu.Lock()
			defer g.mu.Unlock()
			g.mu.audits = append(g.mu.audits, *a)
		},
		Identify: func(cs *tls.ConnectionState) (api.Principal, error) {
			if g.role != api.RoleNone {
				return api.Principal{Name: cmp.Or(g.client, "local"), Role: g.role}, nil
			}
			return identify(cs)
		},
		Observe: func(e server.Event) {
			g.mu.Lock()
			defer g.mu.Unlock()
			g.mu.events = append(g.mu.events, e)
			if n, _ := g.Activity(); n == 0 && strings.HasPrefix(e.Route, "/v1/tables/{table}/rows") {
				t.Errorf("the wait for requests in flight misses this one: %+v", e)
			}
		},
		Metrics: http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { _, _ = io.WriteString(w, "tidal_up 1\n") }),
		Peer:    http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusTeapot) }),
		Log:     slog.New(slog.NewTextHandler(&g.log, nil)),
	})
	return g
}

func (g *fixture) events() []server.Event {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.mu.events
}

// identify takes role and name from the certificate's common name, "role" or
// "role:name", as no real node does.
func identify(cs *tls.ConnectionState) (api.Principal, error) {
	if cs == nil {
		return api.Principal{Name: "local", Role: api.RoleAdmin}, nil
	}
	word, name, named := strings.Cut(cs.PeerCertificates[0].Subject.CommonName, ":")
	role, ok := api.ParseRole(word)
	if !ok {
		return api.Principal{}, errors.New("it names " + word)
	}
	if !named {
		name = "the-" + word
	}
	return api.Principal{Name: name, Role: role}, nil
}

// as makes the request come over TLS, with a certificate of that name if it is
// not "".
func as(name string) func(*http.Request) {
	return func(r *http.Request) {
		r.TLS = &tls.ConnectionState{}
		if name != "" {
			cert := &x509.Certificate{}
			cert.Subject.CommonName = name
			r.TLS.PeerCertificates = []*x509.Certificate{cert}
		}
	}
}

// header adds a header line, "Name: value".
func header(line string) func(*http.Request) {
	return func(r *http.Request) {
		name, value, _ := strings.Cut(line, ": ")
		r.Header.Add(name, value)
	}
}

// ask sends one request through the handler.
func (g *fixture) ask(method, target, body string, change ...func(*http.Request)) *httptest.ResponseRecorder {
	r := httptest.NewRequest(method, target, strings.NewReader(body))
	for _, f := range change {
		f(r)
	}
	w := httptest.NewRecorder()
	g.Handler().ServeHTTP(w, r)
	g.documented(w.Code)
	return w
}

// documented asserts that docs/openapi.json lists the status of the last response.
func (g *fixture) documented(status int) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if len(g.mu.events) == 0 {
		return
	}
	e := g.mu.events[len(g.mu.events)-1]
	line := e.Method + " " + e.Route
	need, known := g.Needs()[line]
	if !known && e.Method == http.MethodHead {
		line = http.MethodGet + " " + e.Route
		need, known = g.Needs()[line]
	}
	if known && e.Route != "/internal/peer" && status != http.StatusMethodNotAllowed && !slices.Contains(statuses(line, need), status) {
		g.t.Errorf("%s answered %d %s, which docs/openapi.json does not say", line, status, e.Code)
	}
}

// problemOf reads a problem, and checks what all problems have in common.
func problemOf(t *testing.T, w *httptest.ResponseRecorder) api.Problem {
	t.Helper()
	var p api.Problem
	if err := json.Unmarshal(w.Body.Bytes(), &p); err != nil {
		t.Fatalf("the answer %d %q is no problem: %v", w.Code, w.Body, err)
	}
	kind := api.KindOf(p.Code)
	if w.Code != kind.Status || p.Status != kind.Status || p.Title == "" || p.Detail == "" {
		t.Errorf("problem %+v with status %d", p, w.Code)
	}
	if got := w.Header().Get("Content-Type"); got != "application/problem+json" {
		t.Errorf("content type %q", got)
	}
	if got := w.Header().Get(api.HeaderRouteError); kind.Route != (got == string(p.Code)) {
		t.Errorf("header %s is %q for %s", api.HeaderRouteError, got, p.Code)
	}
	return p
}

func (b *backend) AccessList(ctx context.Context, _ bool) ([]api.Access, error) {
	b.await(ctx)
	return []api.Access{}, b.err
}

func (b *backend) Grant(ctx context.Context, client string, _ api.AccessGrant) (api.AccessResult, error) {
	return b.ResetAccess(ctx, client)
}

func (b *backend) RevokeGrants(ctx context.Context, client string, _ api.AccessRevocation) (api.AccessResult, error) {
	return b.ResetAccess(ctx, client)
}

func (b *backend) CreateAccess(ctx context.Context, a api.Access) (api.AccessResult, error) {
	return b.ResetAccess(ctx, a.Client)
}

func (b *backend) ResetAccess(ctx context.Context, client string) (api.AccessResult, error) {
	b.name = client
	b.await(ctx)
	return api.AccessResult{}, b.err
}

func (*backend) Defaults() api.Defaults { return api.Defaults{} }

func (b *backend) SetDefaults(ctx context.Context, _ api.DefaultsChange) (api.DefaultsResult, error) {
	b.await(ctx)
	return api.DefaultsResult{}, b.err
}

func (*backend) Traffic(string) api.Traffic { return api.Traffic{} }
func (*backend) RecentLog() string          { return "" }
func (*backend) Configuration() string      { return "" }

func (b *backend) KeyUsage(ctx context.Context, _ api.Principal, table string, _ api.KeyUsageQuery) (api.KeyUsage, error) {
	b.await(ctx)
	return api.KeyUsage{Table: table}, b.err
}
