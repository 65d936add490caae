package router

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"tidal/node/api"
	"tidal/node/internal/sys/quota"
	"tidal/node/internal/sys/trace"
	"tidal/node/kit/defects"
)

// overhead is the memory of a waiting request besides its key and value.
const overhead = 200

// retryAfter is the Retry-After of a refusal.
const retryAfter = time.Second

const retryInterval = 250 * time.Millisecond

// target is the presumed owner of a table in one term.
type target struct {
	node string
	term uint64
	via  string // relay node, if the owner is unreachable from here
}

// delivery is the retry state of one request. A round lasts retryInterval.
type delivery struct {
	r            *Router
	req          *api.Request
	clientBorn   bool // Born comes from the client, so an earlier attempt may have been applied
	serializable bool

	triedNearby   bool
	refreshed     bool // Directory.Fresh was called, so an unknown table does not exist
	retriedBehind bool // this round has used its immediate retry with a newer Born

	tried       []target   // targets that failed in this round; each is tried once per round
	hint        string     // owner named by the last stale-owner answer
	unreachable string     // owner that could not be reached
	last        *api.Error // error of the last attempt
	unknown     *api.Error // error of an attempt that may have been applied; only the table's result replaces it

	ticket     ticket      // of admission, or of Router.waiting once the request has waited
	roundTimer *time.Timer // starts the next round; nil until the request waits
	attempts   int
	waited     time.Duration
}

// run retries until there is a result or ctx ends. If this node has bound a read to a table that was dropped, its
// metadata may be behind, and the read goes to the table that has the name by now.
func (d *delivery) run(ctx context.Context) (*api.Response, error) {
	mayRebind := d.req.Born.Table == 0 && !d.req.Op.Writes() && !d.req.Local
	resp, err := d.runBound(ctx)
	if !mayRebind || d.req.Born.Table == 0 || api.CodeOf(err) != api.CodeTableNotFound {
		return resp, err
	}
	if err = d.r.o.Directory.Fresh(ctx); err != nil {
		return nil, d.final(err)
	}
	d.req.Born = api.Position{}
	d.tried = nil
	d.refreshed = true
	return d.runBound(ctx)
}

// runBound is run for one table id.
func (d *delivery) runBound(ctx context.Context) (*api.Response, error) {
	for {
		// Subscribe before reading the directory, so that no change is missed.
		changed := d.r.o.Directory.Changed()
		route, ok := d.r.o.Directory.Find(d.req.Table)
		if !ok {
			if resp, err := d.missing(ctx, changed); resp != nil || err != nil {
				return resp, d.final(err)
			}
			continue
		}
		if !d.pin(route) {
			return nil, d.final(dropped(d.req.Table))
		}
		if resp, served, err := d.serveWithoutOwner(ctx, route); served {
			return resp, err
		}
		if ctx.Err() != nil {
			return nil, d.expired(ctx)
		}
		if to, found := d.next(route); found {
			resp, err := d.send(ctx, route, to)
			if err == nil || !d.retryable(to, api.AsError(err)) {
				return resp, d.final(err)
			}
		} else if err := d.wait(ctx, changed); err != nil {
			return nil, d.final(err)
		}
	}
}

// serveWithoutOwner serves a local read, and a query that need not take the usual way to the owner.
func (d *delivery) serveWithoutOwner(ctx context.Context, route Route) (resp *api.Response, served bool, err error) {
	if d.req.Local {
		d.attempts++
		resp, err = d.r.executeLocal(ctx, route, d.req)
		return resp, true, err
	}
	resp, err = d.readNearby(ctx, route)
	return resp, resp != nil || err != nil, d.final(err)
}

// missing handles a table that this node does not know. It refreshes the directory before it
// reports table-not-found. It returns nil, nil if the caller should read the directory again.
func (d *delivery) missing(ctx context.Context, changed <-chan struct{}) (*api.Response, error) {
	if d.refreshed || d.req.Local {
		return nil, unknownTable(d.req.Table)
	}
	if via := d.r.o.Directory.Elsewhere(); via != "" {
		return d.relayUnpinned(ctx, via, changed)
	}
	d.refreshed = true
	trace.From(ctx).Enter(trace.NoOwner)
	return nil, d.r.o.Directory.Fresh(ctx)
}

// relayUnpinned relays a request while this node cannot update its directory. The request is not
// pinned to a table id, so a write that may have been applied is not retried.
func (d *delivery) relayUnpinned(ctx context.Context, via string, changed <-chan struct{}) (*api.Response, error) {
	if ctx.Err() != nil {
		return nil, d.expired(ctx)
	}
	to := target{via: via}
	if slices.Contains(d.tried, to) {
		return nil, d.wait(ctx, changed)
	}
	resp, err := d.send(ctx, Route{}, to)
	if err == nil || (d.retryable(to, api.AsError(err)) && d.unknown == nil) {
		return resp, nil
	}
	return nil, err
}

// pin ties the request to a table id, and reports whether the route has that id. A write that was
// sent to a dropped table must not reach a new table of the same name.
func (d *delivery) pin(route Route) bool {
	born := &d.req.Born
	if born.Table == 0 {
		born.Table = route.Table
	}
	// Born may advance as long as no attempt can have been applied. This lets a node that was behind,
	// for example after a pause, catch up.
	if d.unknown == nil && !d.clientBorn && route.Born.Table == born.Table {
		born.Index = max(route.Born.Index, d.r.positions.newest(born.Table))
	}
	return born.Table == route.Table
}

// next chooses a target that has not failed in this round.
func (d *delivery) next(route Route) (target, bool) {
	hint := d.hint
	d.hint = ""
	for _, node := range [2]string{hint, route.Owner} {
		to := target{node: node, term: route.Term}
		if node != "" && !slices.Contains(d.tried, to) {
			return to, true
		}
	}
	// If no owner is known, the owner may be a node that this node does not hear.
	if d.unreachable != "" || route.Owner == "" {
		to := target{node: d.unreachable, term: route.Term, via: d.r.o.Directory.Detour(d.unreachable)}
		if to.via != "" && !slices.Contains(d.tried, to) {
			return to, true
		}
	}
	if route.Owner == "" && len(d.tried) == 0 {
		d.last = &api.Error{
			Code:    api.CodeNoOwner,
			Message: "the table " + d.req.Table + " has no owner now",
		}
	}
	return target{}, false
}

// send makes one attempt.
func (d *delivery) send(ctx context.Context, route Route, to target) (*api.Response, error) {
	if d.isTooLate() {
		return nil, d.r.entering.bulk.refusal(d.r.o.Node)
	}
	d.attempts++
	trace.From(ctx).SetOwner(to.node)
	var resp *api.Response
	var err error
	switch {
	case to.node == d.r.o.Node:
		resp, err = d.r.executeLocal(ctx, route, d.req)
	case to.via != "":
		relayed := *d.req
		relayed.Hops++
		trace.From(ctx).Enter(trace.Peer)
		resp, err = d.r.o.Remote.Relay(ctx, to.via, &relayed)
	default:
		resp, err = d.r.forward(ctx, to.node, d.req)
	}
	if err != nil {
		return nil, err
	}
	d.r.positions.observe(resp.Committed())
	return resp, nil
}

// isTooLate reports whether a congested node should refuse a large write instead of repeating it. After a wait at the former
// owner, the write could enter the next owner's log so late that its outcome would be unknown.
func (d *delivery) isTooLate() bool {
	if d.attempts == 0 || d.unknown != nil || !d.req.Op.Writes() || d.req.Size() < quota.LargeWrite {
		return false
	}
	return time.Until(d.req.Deadline) < api.Patience/2 && d.r.Congested()
}

// retryable records a failure and reports whether the request may be retried.
func (d *delivery) retryable(to target, e *api.Error) bool {
	kind := api.KindOf(e.Code)
	d.last = e
	if kind.Route && kind.Outcome == api.OutcomeUnknown && d.req.Op.Writes() {
		d.unknown = e
	}
	if defects.On(d.r.o.NoPatience) {
		return false
	}
	if e.Code == api.CodeBehind {
		if d.clientBorn || d.unknown != nil {
			d.markUnknown()
			return false // the dedup record is gone for good
		}
		d.r.positions.observe(e.At)
		if !d.retriedBehind && d.r.positions.newest(d.req.Born.Table) > d.req.Born.Index {
			d.retriedBehind = true
			return true // retry at once with the owner's newer position
		}
	}
	// After an attempt that may have been applied, a refusal without effect (429) is not final: only a
	// retry can find the outcome.
	if !kind.Route && (d.unknown == nil || kind.Outcome != api.OutcomeNone) {
		return false
	}
	d.tried = append(d.tried, to)
	switch {
	case e.Code == api.CodeStaleOwner && e.Owner != to.node:
		d.hint = e.Owner
	case e.Code == api.CodeOwnerUnreachable && to.via == "":
		d.unreachable = to.node
	}
	return true
}

// markUnknown sets the error for a possibly applied write whose dedup record has expired.
func (d *delivery) markUnknown() {
	if d.unknown == nil {
		d.unknown = &api.Error{
			Code:    api.CodeOutcomeUnknown,
			Message: "the write is older than the dedup cache of table " + d.req.Table + ": an earlier attempt may have been applied",
			Hint:    "this attempt had no effect: read the current data, and write with a new " + api.HeaderIdempotency,
		}
	}
}

// wait blocks until the directory changes, the next round begins, or ctx ends. It returns an error
// if too many requests are waiting.
func (d *delivery) wait(ctx context.Context, changed <-chan struct{}) error {
	if defects.On(d.r.o.NoPatience) {
		return d.last
	}
	if d.roundTimer == nil {
		if !d.reserve() {
			d.r.o.Meter.Refused(quota.Admission)
			return &api.Error{
				Code:       api.CodeTooMany,
				Message:    fmt.Sprintf("too many requests wait for an owner at node %s: the clients share %d bytes", d.r.o.Node, d.r.o.MaxWaiting),
				RetryAfter: retryAfter,
			}
		}
		d.roundTimer = time.NewTimer(retryInterval)
	}
	trace.From(ctx).Enter(trace.NoOwner)
	start := time.Now()
	select {
	case <-ctx.Done():
	case <-changed:
	case <-d.roundTimer.C:
		d.tried = d.tried[:0]
		d.retriedBehind = false
		d.roundTimer.Reset(retryInterval)
	}
	d.waited += time.Since(start)
	return nil
}

// reserve counts the request as waiting until release.
func (d *delivery) reserve() bool {
	waiting := ticket{budget: d.r.waiting, holder: holderOf(d.req), cost: int64(d.req.Size()) + overhead}
	if !waiting.take() {
		return false
	}
	d.ticket.release()
	d.ticket = waiting
	return true
}

func (d *delivery) release() {
	d.ticket.release()
	if d.roundTimer != nil {
		d.roundTimer.Stop()
	}
}

// expired returns the error for a request whose context ended.
func (d *delivery) expired(ctx context.Context) error {
	if errors.Is(ctx.Err(), context.Canceled) {
		return fmt.Errorf("the client left: %w", context.Cause(ctx))
	}
	if d.last == nil {
		d.last = &api.Error{Code: api.CodeNoOwner, Message: "the request timed out before it could be sent"}
	}
	return d.final(d.last)
}

// final returns the error for the client. A write that may have been applied stays unknown unless the
// table itself decided about its id afterwards.
func (d *delivery) final(err error) error {
	if err == nil {
		return nil
	}
	e := api.AsError(err)
	decided := e.Outcome() == api.OutcomeDone && e.Code != api.CodeTableNotFound
	if d.unknown != nil && !decided {
		e = d.unknown
	}
	if e.RetryAfter == 0 && api.KindOf(e.Code).Outcome == api.OutcomeNone {
		withDelay := *e
		withDelay.RetryAfter = retryAfter
		e = &withDelay
	}
	if d.unknown == nil && e.Code == api.CodeInternal {
		return err // with its cause, for the log
	}
	return e
}
