package server

import (
	"context"
	"crypto/tls"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"tidal/node/api"
	"tidal/node/internal/rows/kv"
	"tidal/node/internal/rows/traffic"
	"tidal/node/internal/sys/quota"
	"tidal/node/kit/clip"
	"tidal/node/kit/looking"
)

// Tables creates, drops and describes tables.
type Tables interface {
	// CreateTable returns once the table has an owner and every live node can route to it. If the
	// table exists with the same settings, created is false.
	CreateTable(ctx context.Context, name string, settings api.TableSettings) (table api.Table, created bool, err error)
	// DropTable returns once no node routes to the table any more.
	DropTable(ctx context.Context, name string) error
	TableReader
	TableSettings
}

// TableSettings changes the settings of tables.
type TableSettings interface {
	// SetHistory turns a table's history on, or changes its retention.
	SetHistory(ctx context.Context, name string, h api.History) (api.Table, error)
	// SetReadOnly returns once the table's live replicas have the setting.
	SetReadOnly(ctx context.Context, name string, on bool) (api.Table, error)
	// SetLimits returns once the nodes have the limits.
	SetLimits(ctx context.Context, name string, change api.LimitsChange) (api.Table, error)
	// SetZones returns once the table's live replicas have the list.
	SetZones(ctx context.Context, name string, zones api.Zones) (api.Table, error)
	// SetRestoreMark returns once the table's live replicas have the mark.
	SetRestoreMark(ctx context.Context, name string, mark api.RestoreMark) (api.Table, error)
}

// TableReader returns the current state of tables.
type TableReader interface {
	Table(ctx context.Context, name string) (api.Table, error)
	Tables(ctx context.Context) ([]api.Table, error)
}

// Check is a kind of health probe.
type Check uint8

// The probes.
const (
	CheckReady   Check = iota // the node can take traffic
	CheckStartup              // the node has finished starting
	CheckLive                 // the node's loops are running
)

// State reports the node's status and health.
type State interface {
	Status() api.Status
	// Fresh waits until Status reflects all changes committed before the call.
	Fresh(ctx context.Context) error
	Local(tables bool) api.LocalStatus // tables includes the local replicas
	Health(check Check) api.Health     // Status is "ok" if the probe passes
	Requests() api.RequestReport       // row requests that clients sent here
}

// Event is one HTTP request that was answered.
type Event struct {
	Route  string // path pattern, as "/v1/tables/{table}"; "" for an unknown path
	Method string // "" if the route does not allow the method
	Status int
	Code   api.Code // "" unless the answer is an error
	Took   time.Duration
	Cut    bool // the node aborted the response
	// Limited means that a limit of the table has refused the request.
	Limited bool
}

// Options configure a Server. All are required except Observe, Audit, Metrics, Peer, Etcd, ClusterID and Minimal.
type Options struct {
	Node    string // own id
	Rows    *kv.Service
	Tables  Tables
	State   State
	Nodes   Nodes
	Members Members
	Watch   Watch
	Rolls   Rolls
	Certs   Certs
	Level   Level
	Scale   Scale
	Access  Access

	Revisions Revisions
	Registry  Registry
	Restorer  RegistryRestorer
	Issuer    Issuer
	Diagnosis Diagnosis
	Defaults  Defaults

	ClusterID func() api.ClusterID
	// Minimal returns the part of State.Local that a client needs to choose a node.
	Minimal func() api.LocalStatus
	// ProbeLinks calls the other members, and returns those that answer.
	ProbeLinks func(ctx context.Context) api.Links

	Programs Programs
	// TableID resolves a table's name. Its errors are *api.Error.
	TableID func(ctx context.Context, name string) (api.TableID, error)
	// CheckTable compares the replicas of a table. Its errors are *api.Error.
	CheckTable func(ctx context.Context, name string) (api.TableCheck, error)
	// Export opens a snapshot of a table, which outlives ctx. read has the table, the client and the consistency.
	Export func(ctx context.Context, read *api.Request, revisions bool) (api.Export, Snapshot, error)
	// Identify returns the principal of a verified client certificate. Its argument is nil in a
	// plaintext cluster. The error is shown to the client.
	Identify func(*tls.ConnectionState) (api.Principal, error)
	// Plaintext means that the server has no TLS, and so refuses what a web page could send.
	Plaintext bool
	// CheckNotRevoked returns an *api.Error if a certificate that Identify has accepted has been
	// revoked since. Its argument is never nil.
	CheckNotRevoked func(*tls.ConnectionState) error

	Observe func(Event)
	Audit   func(*Audit)
	Metrics http.Handler // GET /metrics
	Peer    http.Handler // GET /internal/peer; admits peers by its own rules
	Etcd    Etcd
	Log     *slog.Logger
}

// Server answers HTTP requests. It is safe for concurrent use.
type Server struct {
	o            Options
	log          *slog.Logger
	gate         *startupGate // nil: open from the start
	web          *http.Server // result of HTTPServer
	routes       routes
	tables       TableReader
	proxy        bool // it is of NewProxy
	conns        conns
	open         openLimit
	bodies       *quota.Pool
	discards     chan struct{} // a semaphore of one, for the turns at discardRate
	exports      *quota.Pool
	subscribers  *quota.Pool  // of the events
	unsent       atomic.Int64 // bytes of the small replies that streams have queued
	nodeHeader   []string
	cluster      atomic.Pointer[[]string] // see clusterHeader
	apart        atomic.Bool              // see isApart
	apartDue     atomic.Int64             // of the next look, in nanoseconds after started
	draining     atomic.Bool
	drainStarted chan struct{} // closed by Draining
	drainOnce    sync.Once
	inFlight     atomic.Int64
	started      time.Time    // time of New, with a monotonic reading
	lastActive   atomic.Int64 // last start or end of a request, in nanoseconds after started

	transfers            transfers
	closesAfterTransfers atomic.Bool // see CloseAfterTransfers
}

// New returns a server that is open.
func New(o Options) *Server {
	s := newServer(o.Node, o.Log)
	s.Configure(o)
	return s
}

func newServer(node string, log *slog.Logger) *Server {
	s := &Server{log: log, nodeHeader: []string{node}, started: time.Now(), drainStarted: make(chan struct{})}
	s.discards = make(chan struct{}, 1)
	s.exports = quota.NewPool(maxExports)
	s.subscribers = quota.NewPool(maxSubscribers)
	s.conns.open = map[net.Conn]*conn{}
	s.transfers.open = map[*Transfer]struct{}{}
	s.transfers.tails = map[net.Conn]*tail{}
	return s
}

// Configure gives the server its backends and routes. It is called once.
func (s *Server) Configure(o Options) {
	if o.Observe == nil {
		o.Observe = func(Event) {}
	}
	if o.Audit == nil {
		o.Audit = func(*Audit) {}
	}
	s.o = o
	s.bodies = o.Rows.Bodies()
	s.tables = o.Tables
	s.routes = newRoutes(allEndpoints(o))
}

// Handler returns the handler of every path.
func (s *Server) Handler() http.Handler { return http.HandlerFunc(s.serve) }

// HTTPServer returns an http.Server with the handler and with time and size limits against slow
// clients. HTTP/2 connections go to Options.Etcd, unless their clients also offer HTTP/1.1. The caller may set TLSConfig and BaseContext, but not ConnState.
// Cancelling BaseContext with a cause marks the open requests as Cut.
func (s *Server) HTTPServer() *http.Server {
	s.web = &http.Server{
		Handler:           s.Handler(),
		ReadHeaderTimeout: headerTimeout,
		WriteTimeout:      responseTimeout,
		IdleTimeout:       IdleTimeout,
		MaxHeaderBytes:    maxHeader,
		ConnState:         s.trackConn,
		ConnContext:       connContext,
		TLSNextProto:      map[string]func(*http.Server, *tls.Conn, http.Handler){"h2": s.serveALPN},
		// OPTIONS * gets the usual 404.
		DisableGeneralOptionsHandler: true,
		ErrorLog:                     slog.NewLogLogger(s.log.Handler(), slog.LevelDebug),
	}
	return s.web
}

// Draining closes every connection after its next response, and ends the event streams and watches.
func (s *Server) Draining() { s.drainSince(&s.conns.drainAllAt) }

// DrainExisting is Draining, except that connections accepted later stay open for single-row requests until
// Draining. The node can then wait for idle connections, while busy clients avoid a handshake per
// request.
func (s *Server) DrainExisting() { s.drainSince(&s.conns.drainExistingAt) }

func (s *Server) drainSince(when *time.Time) {
	s.conns.mu.Lock()
	*when = time.Now()
	s.conns.mu.Unlock()
	s.draining.Store(true)
	s.drainOnce.Do(func() { close(s.drainStarted) })
	s.conns.leaveAll(nodeDrains)
}

// onDrain calls f once the server drains, unless ctx ends before.
func (s *Server) onDrain(ctx context.Context, f func()) {
	select {
	case <-s.drainStarted:
		f()
	case <-ctx.Done():
	}
}

// Activity returns how many row and table requests are in flight, and when the
// last of them began or ended (the time of New if there was none). Health,
// status and metrics do not count.
func (s *Server) Activity() (inFlight int, last time.Time) {
	return int(s.inFlight.Load()), s.started.Add(time.Duration(s.lastActive.Load()))
}

// begin and end count one row or table request.
func (s *Server) begin() {
	s.inFlight.Add(1)
	s.lastActive.Store(int64(time.Since(s.started)))
}

func (s *Server) end() {
	s.lastActive.Store(int64(time.Since(s.started)))
	s.inFlight.Add(-1)
}

// serve answers a request from net/http, and then continues as a lane if possible.
func (s *Server) serve(w http.ResponseWriter, r *http.Request) {
	if isPreface(r) {
		s.servePreface(w, r)
		return
	}
	if s.gate != nil && !s.gate.pass(w, r) {
		return
	}
	if x := s.handle(w, r); x.mayLane() {
		x.runLane(r.Context())
	}
}

// handle routes, authorizes and answers one request.
func (s *Server) handle(w http.ResponseWriter, r *http.Request) (x *exchange) {
	x = &exchange{s: s, w: w, r: r, start: time.Now(), status: http.StatusOK}
	defer x.finish() //nolint:contextcheck // it has the context of its request
	h := w.Header()
	h[api.HeaderNode] = s.nodeHeader
	nc, _ := r.Context().Value(connKey{}).(net.Conn)
	link := s.conns.termsOf(nc, x.start)
	x.expired = link.expired
	rt, param, key := s.routes.match(r)
	x.announceIfLast(link, rt)
	if s.o.Plaintext {
		if err := screenWebPages(r); err != nil {
			x.fail(err)
			return x
		}
	}
	if rt == nil && s.isGateway(r) {
		x.gateway(nc) //nolint:contextcheck // it has the context of its request
		return x
	}
	if rt == nil && s.proxy {
		x.fail(errNotProxied())
		return x
	}
	if rt == nil {
		x.fail(&api.Error{
			Code:    api.CodeNotFound,
			Message: "there is nothing at this path",
			Hint:    "rows are at /v1/tables/{table}/rows/{key}, tables at /v1/tables",
		})
		return x
	}
	x.rt = rt
	x.route = rt.path
	x.param = param
	x.rawKey = key
	if r.ContentLength != 0 {
		x.expectBody() // net/http drains an unread body after the response
	}
	if rt.awaited {
		s.begin() // until finish
	}
	e := rt.endpoint(r.Method)
	if e == nil {
		h.Set("Allow", rt.allow())
		x.fail(&api.Error{
			Code:    api.CodeMethodNotAllowed,
			Message: fmt.Sprintf("%s is not allowed at %s: use %s", clip.Input(r.Method), rt.path, rt.allow()),
		})
		return x
	}
	x.method = r.Method
	x.needs = e.needs
	if err := x.execute(e, nc, link.waiting); err != nil { //nolint:contextcheck // it has the context of its request
		x.fail(err)
	}
	return x
}

// announceIfLast tells the client if its connection closes after this response.
func (x *exchange) announceIfLast(link terms, rt *route) {
	if link.last || (x.s.draining.Load() && (!link.exempt || !rt.isRow())) {
		x.w.Header()["Connection"] = []string{"close"}
	}
}

// execute authorizes a request and runs its handler. unadmitted means that its connection nc has no place yet.
func (x *exchange) execute(e *endpoint, nc net.Conn, unadmitted bool) error {
	x.sendHeartbeats(nc)
	if err := x.checkCluster(); err != nil { // first, because another cluster's refusal of a right would count as final
		return err
	}
	err := x.authorize(e.needs)
	if x.principal.Name != "" && x.rt.tracks(e) {
		x.track()
	}
	if err == nil && unadmitted && e.needs != needNothing {
		err = x.admitConn(nc)
	}
	if err != nil {
		return err
	}
	if x.timeout, err = x.parseTimeout(); err != nil { // on every route, so that a bad header is never ignored
		return err
	}
	if x.r.Header.Get(looking.Header) == looking.HeaderValue {
		x.r = x.r.WithContext(looking.Mark(x.r.Context()))
	}
	return e.handle(x)
}

// track begins the record of the request in the node's traffic.
func (x *exchange) track() {
	x.record = x.s.o.Rows.Track(traffic.Origin{Client: x.principal.Name, Address: x.r.RemoteAddr, Table: x.tableParam()}, x.start)
	x.r = x.r.WithContext(x.record.Into(x.r.Context()))
}
