package server

import (
	"log/slog"
	"net/http"
	"time"

	"tidal/node/api"
)

// Startup configures the answers of a server whose node is still opening its storage.
type Startup struct {
	Node   string
	Health func(Check) api.Health
	// Hold bounds the time, from NewStarting, in which requests wait for Open. Later ones
	// are refused, so that clients turn to another node. 0: no bound.
	Hold time.Duration
	Log  *slog.Logger
}

// startupGate holds requests back until the server is open.
type startupGate struct {
	Startup

	probes *Server // serves only the health routes
	opened chan struct{}
	http2  chan struct{} // closed by OpenHTTP2
}

// NewStarting returns a server that answers only the health paths, until Configure and then
// Open are called.
func NewStarting(o Startup) *Server {
	probes := newServer(o.Node, o.Log)
	probes.o = Options{Node: o.Node, Log: o.Log, Observe: func(Event) {}}
	probes.routes = newRoutes(healthEndpoints(o.Health))
	s := newServer(o.Node, o.Log)
	s.gate = &startupGate{Startup: o, probes: probes, opened: make(chan struct{}), http2: make(chan struct{})}
	return s
}

// Open lets the requests of a server from NewStarting through.
func (s *Server) Open() { close(s.gate.opened) }

// pass waits for Open and returns true, or answers the request itself and returns false.
func (g *startupGate) pass(w http.ResponseWriter, r *http.Request) bool {
	select {
	case <-g.opened:
		return true
	default:
	}
	if rt, _, _ := g.probes.routes.match(r); rt != nil {
		g.probes.handle(w, r)
		return false
	}
	var expired <-chan time.Time
	if g.Hold > 0 {
		expired = time.After(g.Hold - time.Since(g.probes.started))
	}
	select {
	case <-g.opened:
		return true
	case <-expired:
	case <-r.Context().Done():
	}
	w.Header()[api.HeaderNode] = g.probes.nodeHeader
	w.Header().Set("Connection", "close")
	x := &exchange{s: g.probes, w: w, r: r}
	x.expectBody()
	x.fail(&api.Error{
		Code: api.CodeNotReady, Message: "node " + g.Node + " is opening its storage",
		Hint: "use another node; /health/startup shows the progress", RetryAfter: time.Second,
	})
	return false
}
