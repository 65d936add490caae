package router

import (
	"context"
	"time"

	"tidal/node/api"
	"tidal/node/internal/sys/quota"
	"tidal/node/internal/sys/trace"
	"tidal/node/kit/progress"
)

// Route is this node's view of a table's owner.
type Route struct {
	Table api.TableID
	Owner string       // node id, possibly this node's; "" while the table has no owner
	Term  uint64       // raft term of the ownership
	Born  api.Position // highest committed position of the table known here
}

// Directory maps table names to owners. Find and Changed are called for every request, so they
// must be cheap.
type Directory interface {
	// Find returns the route of a table, or false if this node does not know the name.
	Find(table string) (Route, bool)
	// Fresh waits until this node knows all tables that existed at the call. Its error is an
	// *api.Error.
	Fresh(ctx context.Context) error
	// Elsewhere returns a node with current metadata while this node cannot update its own; else "".
	Elsewhere() string
	// Changed returns a channel that is closed at the next change of tables,
	// leases or ownership.
	Changed() <-chan struct{}
	// Detour returns a reachable node that can relay to node, or "" if there is none. If node is "",
	// the destination is any node that this node does not hear.
	Detour(node string) string
}

// Local executes requests on the replica that this node holds.
type Local interface {
	// Execute serves the request or returns an *api.Error. stale-owner and no-owner mean that the
	// request had no effect, also if there is no local replica. outcome-unknown means that raft
	// accepted the write and ctx ended before the result. Other codes are final. A request with Local
	// set reads the replica's current state.
	Execute(ctx context.Context, table api.TableID, req *api.Request) (*api.Response, error)
}

// Remote sends requests to other nodes.
type Remote interface {
	// Forward calls Serve on another node's router. Besides the errors of Local, it returns
	// owner-unreachable if the request was not delivered, and outcome-unknown if the connection broke
	// or ctx ended after sending.
	Forward(ctx context.Context, node string, req *api.Request) (*api.Response, error)
	// Relay calls Relay on another node's router. It returns the same errors as Forward.
	Relay(ctx context.Context, node string, req *api.Request) (*api.Response, error)
}

// Event describes a finished request.
type Event struct {
	Op       api.Op
	Table    string
	Client   string        // "" if the request was refused before it was read
	Code     api.Code      // "" on success, or if the client disconnected
	Limited  bool          // a limit of the table has refused it
	Took     time.Duration // total latency
	Waited   time.Duration // part of Took spent waiting for an owner
	Attempts int           // number of executions and forwards
}

// Options configure a Router. A MaxWaiting of 0 means the default; Replicas, Brake and Observe may
// be nil.
type Options struct {
	Node       string       // own id
	Meter      *quota.Meter // may be nil
	Directory  Directory
	Local      Local
	Replicas   Replicas
	Remote     Remote
	MaxWaiting int64       // bytes of waiting requests; default 64 MiB
	NoPatience bool        // a fault for tests: the first routing error is final
	Brake      func() bool // reports that a crowd of requests must leave the processors to other work
	Observe    func(Event) // called once for each request that entered here
}

// Router takes each row request to the owner of its table, on this node or on another. Do handles a
// request that a client has sent to this node, and Serve one that a peer has forwarded.
//
// While a table has no reachable owner, Do waits and retries, for at most api.Patience. Every
// attempt of a write carries the same request id, so that the table applies it only once. For
// example, if the owner crashes after it has received a put, Do waits for the next owner and sends
// the put again. If the first attempt was committed, the new owner returns its stored result. If no
// owner answers in time, the client learns that the outcome is unknown, and is never told that
// nothing was done.
//
// The methods may be called from any goroutine. They start no goroutine, and hold no lock while
// they wait.
type Router struct {
	o         Options
	waiting   *budget // bytes of the requests that wait
	polls     *budget // number of the polls at other nodes
	positions positions
	// Forwarded requests have their own budgets: they have already cost another node work.
	entering, forwarded *admission
}

// New returns a router.
func New(o Options) *Router {
	if o.MaxWaiting == 0 {
		o.MaxWaiting = 64 << 20
	}
	if o.Observe == nil {
		o.Observe = func(Event) {}
	}
	return &Router{
		o:         o,
		entering:  newAdmission(o.Brake, o.Meter),
		forwarded: newAdmission(o.Brake, o.Meter),
		waiting:   newBudget("requests without an owner", o.MaxWaiting, o.Meter),
		polls:     newBudget("reads of changes", maxPolls, o.Meter),
	}
}

// Waiting returns the bytes of the requests that wait for an owner now.
func (r *Router) Waiting() int64 { return r.waiting.used.Load() }

// Do serves a request that entered at this node. It waits for an owner and retries where that is
// safe, for at most api.Patience or until req.Deadline. It fills in req.Deadline and req.Born.
// A preset Born.Table pins the request to that table id, and a Born.Index from the client is kept.
// The error is an *api.Error, or ctx's cause if the client disconnected.
func (r *Router) Do(ctx context.Context, req *api.Request) (*api.Response, error) {
	return r.do(ctx, req, false)
}

// DoSerializable is Do for a query that accepts an old state. It needs no quorum while the table
// has an owner.
func (r *Router) DoSerializable(ctx context.Context, req *api.Request) (*api.Response, error) {
	return r.do(ctx, req, true)
}

func (r *Router) do(ctx context.Context, req *api.Request, serializable bool) (*api.Response, error) {
	start := time.Now()
	ctx, cancel := limitRequest(ctx, req, start)
	defer cancel()
	d := delivery{
		r:            r,
		req:          req,
		serializable: serializable,
		clientBorn:   req.Born.Index != 0,
		ticket:       r.entering.ticket(req.Op, holderOf(req), req.Size()),
	}
	defer d.release()
	if req.Op == api.OpPoll { // it mostly waits for changes, so it is neither load nor a client's request
		return d.run(ctx)
	}
	var resp *api.Response
	admitted := d.ticket.budget
	err := d.ticket.hold(ctx, r.o.Node)
	if err == nil {
		resp, err = d.run(ctx)
	}
	took := time.Since(start)
	if err == nil {
		admitted.observe(took - d.waited)
	}
	r.o.Observe(Event{
		Op:       req.Op,
		Table:    req.Table,
		Client:   req.Principal.Name,
		Code:     api.CodeOf(err),
		Limited:  err != nil && api.AsError(err).Limited,
		Took:     took,
		Waited:   d.waited,
		Attempts: d.attempts,
	})
	return resp, err
}

// limitRequest fills in the deadline of a request, and returns its context. A poll may outlast
// api.Patience while its answer arrives: its feed could only repeat it, and would never get further.
func limitRequest(ctx context.Context, req *api.Request, start time.Time) (context.Context, context.CancelFunc) {
	limit := start.Add(api.Patience)
	isOpenPoll := req.Op == api.OpPoll && req.Deadline.IsZero()
	if req.Deadline.IsZero() || req.Deadline.After(limit) {
		req.Deadline = limit
	}
	if isOpenPoll {
		return progress.WithTimeout(ctx, api.Patience)
	}
	return context.WithDeadline(ctx, req.Deadline)
}

// Serve executes a forwarded request, and never forwards it again. If this node is not the owner,
// the request has no effect, and the error is no-owner or stale-owner with the known owner.
func (r *Router) Serve(ctx context.Context, req *api.Request) (*api.Response, error) {
	route, err := r.find(req)
	if err != nil {
		return nil, err
	}
	if req.Op == api.OpPoll {
		return r.executeLocal(ctx, route, req)
	}
	trace.From(ctx).Enter(trace.Queue)
	start := time.Now()
	t := r.forwarded.ticket(req.Op, holderOf(req), req.Size())
	if err = t.hold(ctx, r.o.Node); err != nil {
		return nil, err
	}
	defer t.release()
	resp, err := r.executeLocal(ctx, route, req)
	if err == nil {
		t.budget.observe(time.Since(start))
	}
	return resp, err
}

// Relay passes a request to the owner for a node that cannot reach the owner. Only relayed
// requests make two hops.
func (r *Router) Relay(ctx context.Context, req *api.Request) (*api.Response, error) {
	route, err := r.find(req)
	if err != nil {
		return nil, err
	}
	if route.Owner == "" || route.Owner == r.o.Node {
		return r.executeLocal(ctx, route, req)
	}
	return r.forward(ctx, route.Owner, req)
}

// forward sends the request to its owner.
func (r *Router) forward(ctx context.Context, owner string, req *api.Request) (*api.Response, error) {
	if req.Op == api.OpPoll { // admission has counted the other requests
		t := ticket{budget: r.polls, holder: holderOf(req), cost: 1}
		if !t.take() {
			return nil, r.polls.refusal(r.o.Node)
		}
		defer t.release()
	}
	forwarded := *req
	forwarded.Hops++
	trace.From(ctx).Enter(trace.Peer)
	resp, err := r.o.Remote.Forward(ctx, owner, &forwarded)
	if err != nil {
		return nil, err
	}
	resp.Owner = owner
	resp.Hops = forwarded.Hops
	return resp, nil
}

// find returns the route of a request that another node sent.
func (r *Router) find(req *api.Request) (Route, error) {
	route, ok := r.o.Directory.Find(req.Table)
	switch pinned := req.Born.Table; {
	case !ok || pinned > route.Table:
		// The table is either too new for this node or already dropped. The sender's directory will
		// resolve that.
		return Route{}, &api.Error{Code: api.CodeNoOwner, Message: "node " + r.o.Node + " does not know this table yet"}
	case pinned != 0 && pinned < route.Table:
		return Route{}, dropped(req.Table)
	}
	return route, nil
}

// executeLocal executes the request on this node.
func (r *Router) executeLocal(ctx context.Context, route Route, req *api.Request) (*api.Response, error) {
	resp, err := r.o.Local.Execute(ctx, route.Table, req)
	if err != nil {
		return nil, r.withHint(err, route)
	}
	resp.Owner = r.o.Node
	resp.Hops = req.Hops
	return resp, nil
}

// withHint adds the owner that this node knows to a stale-owner error.
func (r *Router) withHint(err error, route Route) error {
	e := api.AsError(err)
	if e.Code != api.CodeStaleOwner || e.Owner != "" || route.Owner == r.o.Node {
		return err
	}
	hinted := *e
	hinted.Owner = route.Owner
	return &hinted
}

func unknownTable(name string) *api.Error {
	return &api.Error{
		Code:    api.CodeTableNotFound,
		Message: "there is no table " + name,
		Hint:    "GET /v1/tables lists the tables; wait for the restore of a lost table, and make a new one with PUT /v1/tables/" + name,
	}
}

func dropped(name string) *api.Error {
	return &api.Error{
		Code:    api.CodeTableNotFound,
		Message: "the table " + name + " was dropped while the request was on its way",
	}
}
