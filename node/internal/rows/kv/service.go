package kv

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"tidal/node/api"
	"tidal/node/internal/format/apierr"
	"tidal/node/internal/format/history"
	"tidal/node/internal/rows/traffic"
	"tidal/node/internal/rows/watch"
	"tidal/node/internal/sys/answer"
	"tidal/node/internal/sys/quota"
	"tidal/node/internal/sys/trace"
)

// Router delivers requests to the owners of their tables. The methods are those of router.Router.
type Router interface {
	Do(ctx context.Context, req *api.Request) (*api.Response, error)
	Admit(h quota.Holder, bytes int) error
}

// Deliver takes a request to a node that answers it.
type Deliver func(ctx context.Context, req *api.Request) (*api.Response, error)

// Forwarded executes the requests of other nodes. The methods are those of router.Router.
type Forwarded interface {
	Serve(ctx context.Context, req *api.Request) (*api.Response, error)
	Relay(ctx context.Context, req *api.Request) (*api.Response, error)
}

// Outcome is the result of a row request, as its client saw it.
type Outcome struct {
	Code api.Code // "" on success, or if the client left
	Took time.Duration
	Cut  bool // the node ended the request without an answer
	// Limited means that a limit of the table has refused the request.
	Limited bool
}

// IsLimited reports whether an error is the refusal by a limit of a table.
func IsLimited(err error) bool {
	e, ok := errors.AsType[*api.Error](err)
	return ok && e.Limited
}

// Options configure a Service. Answers, Access, HasHistory, Limits, Fence, Explain, Owned, Serializable, ReplicaIsBehind, PaceBody,
// ForgetTable, Latency, Report and Traffic may be nil.
type Options struct {
	Node   string // own id
	Router Router
	Memory quota.Memory
	Meter  *quota.Meter // may be nil
	// Serializable takes the place of Router.Do for a query that accepts an old state. Without it such a query is linearizable.
	Serializable Deliver
	// Forwarded is needed only by Serve and Relay.
	Forwarded Forwarded
	// Answers is the budget of the answers to all clients, and to the requests that other nodes forward.
	Answers *answer.Budget
	// TableID resolves a table's name. Its errors are *api.Error.
	TableID func(ctx context.Context, name string) (api.TableID, error)
	// ForgetTable is needed if TableID has a cache, from which it removes a table.
	ForgetTable func(name string)
	// Level returns the cluster's feature level, or 0 while this node has no metadata.
	Level func() uint64
	NewID func() api.RequestID
	// Access returns the grants of a client in this node's metadata, or nil if the client is not confined.
	Access func(api.Principal) *api.Access
	// HasNoTables reports whether the cluster has no table at all, as far as this node or proxy knows. It may be nil.
	HasNoTables func() bool
	// HasHistory reports whether this node knows a table as a history table.
	HasHistory func(table string) bool
	// Limits returns those of a table in this node's metadata.
	Limits func(table string) api.TableLimits
	// Fence returns an error while this node must not serve.
	Fence func() error
	// Explain adds its cause to the error of a request that found no owner.
	Explain func(table string, err error) error
	// Owned reports whether this node knows an owner of the table, and hears it.
	Owned func(table string) bool
	// ReplicaIsBehind reports whether this node's replica of the table lacks a write that the node has acknowledged.
	ReplicaIsBehind func(table string) bool
	// PaceBody waits before a further part of a large request is read.
	PaceBody func()
	// Latency is told how long each routed request took.
	Latency func(now time.Time, took time.Duration)
	// Report counts an outcome for the report of a roll.
	Report func(Outcome)
	// Traffic counts requests by client and table.
	Traffic *traffic.Table
}

// Service serves the row requests of one node. It is safe for concurrent use.
type Service struct {
	o       Options
	bodies  *quota.Pool
	uploads uploads
	watches *watch.Hub
	guards  guards
}

// New returns a service.
func New(o Options) *Service {
	if o.Answers == nil {
		o.Answers = answer.New(answer.Options{Node: o.Node})
	}
	if o.Access == nil {
		o.Access = func(api.Principal) *api.Access { return nil }
	}
	if o.HasHistory == nil {
		o.HasHistory = func(string) bool { return false }
	}
	if o.Limits == nil {
		o.Limits = func(string) api.TableLimits { return api.TableLimits{} }
	}
	if o.Fence == nil {
		o.Fence = func() error { return nil }
	}
	if o.Explain == nil {
		o.Explain = func(_ string, err error) error { return err }
	}
	if o.Owned == nil {
		o.Owned = func(string) bool { return true }
	}
	if o.ReplicaIsBehind == nil {
		o.ReplicaIsBehind = func(string) bool { return false }
	}
	if o.PaceBody == nil {
		o.PaceBody = func() {}
	}
	if o.Latency == nil {
		o.Latency = func(time.Time, time.Duration) {}
	}
	if o.Report == nil {
		o.Report = func(Outcome) {}
	}
	s := &Service{o: o, bodies: newBodies(o.Memory)}
	s.uploads = uploads{meter: o.Meter, queues: map[quota.Holder]*uploadQueue{}}
	s.watches = watch.NewHub(s.poll)
	return s
}

// Do serves a get, head, scan, put, delete or batch that a client sent to this node. A write with an idempotency key
// is applied once, however often it is sent; req.Born then holds the client's position, if it sent one. Do takes
// ownership of req. Its errors are *api.Error, unless ctx has ended.
func (s *Service) Do(ctx context.Context, req *api.Request, idempotencyKey string) (*api.Response, error) {
	op, err := s.check(req)
	switch {
	case err != nil:
		return nil, err
	case op.takes&arguments != 0: // the methods of history.go check and encode them
		return nil, apierr.BadRequest("the operation %s is not available over this protocol", req.Op)
	}
	if err = s.obeyScannedVersions(ctx, req); err != nil {
		return nil, err
	}
	return s.route(ctx, req, idempotencyKey)
}

// route sends a checked request to its table's owner.
func (s *Service) route(ctx context.Context, req *api.Request, idempotencyKey string) (resp *api.Response, err error) {
	send := func() error {
		if err = s.assignID(ctx, req, idempotencyKey); err == nil {
			resp, err = s.deliver(ctx, req, s.o.Router.Do)
		}
		return err
	}
	if idempotencyKey == "" {
		err = send()
	} else {
		err = s.atCurrentTable(req, send)
	}
	return resp, err
}

// deliver sends a checked request that has its id.
func (s *Service) deliver(ctx context.Context, req *api.Request, do Deliver) (*api.Response, error) {
	if err := s.o.Fence(); err != nil {
		return nil, err
	}
	defer s.observe(req.Op, time.Now())
	tr := trace.From(ctx)
	tr.Describe(req.Op, firstKey(req))
	tr.Enter(trace.Queue)
	defer tr.Enter(trace.Send)
	resp, err := do(ctx, req)
	if err != nil {
		return nil, s.o.Explain(req.Table, err)
	}
	return resp, nil
}

func firstKey(req *api.Request) string {
	if len(req.Changes) > 0 {
		return req.Changes[0].Key
	}
	return cmp.Or(req.Key, req.Range.From)
}

// Serve executes a request that another node has forwarded. The owner does not rely on that node's checks.
func (s *Service) Serve(ctx context.Context, req *api.Request) (*api.Response, error) {
	if err := s.Check(req); err != nil {
		return nil, err
	}
	defer s.observe(req.Op, time.Now())
	return s.o.Forwarded.Serve(ctx, req)
}

// Relay passes a request to the owner for a node that cannot reach the owner.
func (s *Service) Relay(ctx context.Context, req *api.Request) (*api.Response, error) {
	if err := s.Check(req); err != nil {
		return nil, err
	}
	defer s.observe(req.Op, time.Now())
	return s.o.Forwarded.Relay(ctx, req)
}

// observe reports the latency of a request. That of a poll is a wait for changes, and says nothing about load.
func (s *Service) observe(op api.Op, begun time.Time) {
	if op != api.OpPoll {
		now := time.Now()
		s.o.Latency(now, now.Sub(begun))
	}
}

// Check returns the error with which Do would refuse the request for its role or its fields so far, or nil.
func (s *Service) Check(req *api.Request) error {
	_, err := s.check(req)
	return err
}

// Report counts a row request. A front end calls it once for each, after its reply, also for those that it refused
// itself: a roll proves by these counts that no request failed.
func (s *Service) Report(o Outcome) { s.o.Report(o) }

// Track begins the record of a client's request. The caller must end it.
func (s *Service) Track(from traffic.Origin, begun time.Time) *traffic.Request {
	return s.o.Traffic.Begin(from, begun)
}

// Limits returns the limits of a table's transactions.
func (s *Service) Limits(table string) history.Limits { return history.LimitsOf(s.o.Limits(table)) }

// Meter returns the count of delays and refusals, which may be nil.
func (s *Service) Meter() *quota.Meter { return s.o.Meter }

// Memory returns the limit that the budgets follow.
func (s *Service) Memory() quota.Memory { return s.o.Memory }

// Bodies returns the budget of requests that all front ends share.
func (s *Service) Bodies() *quota.Pool { return s.bodies }

// Answers returns the budget of answers. A front end puts a reservation into the context of each request whose answer may be
// large, and releases it when the bytes have left. A watch's reservation is its watch.Room instead.
func (s *Service) Answers() *answer.Budget { return s.o.Answers }

// obeyScannedVersions turns the versions of rows that were scanned from a batch's own table into its conditions. A program
// that reads rows, changes them and writes them back then overwrites no newer row.
func (s *Service) obeyScannedVersions(ctx context.Context, req *api.Request) error {
	hasVersions := slices.ContainsFunc(req.Changes, func(change api.Change) bool { return change.Scanned != api.Version{} })
	if !hasVersions || req.IfNoneMatch { // An import overwrites no row anyway.
		return nil
	}

	// A cached id may be that of a dropped table, and would make the conditions look like versions of another table.
	if s.o.ForgetTable != nil {
		s.o.ForgetTable(req.Table)
	}
	lookup := api.Request{Table: req.Table, Deadline: req.Deadline}
	table, err := s.pin(ctx, &lookup)
	if err != nil {
		return err
	}

	for i := range req.Changes {
		change := &req.Changes[i]
		if change.Scanned.Table != table {
			continue
		}
		if change.IfVersion != (api.Version{}) && change.IfVersion != change.Scanned {
			return apierr.BadRequest("change %d: its version is %s, and its if_version %s", i+1, change.Scanned, change.IfVersion)
		}
		change.IfVersion = change.Scanned
	}

	// Conditions need a feature level.
	return s.Check(req)
}
