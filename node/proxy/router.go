package proxy

import (
	"context"
	"errors"
	"time"

	"tidal/node/api"
	"tidal/node/client"
	"tidal/node/internal/format/history"
	"tidal/node/internal/rows/kv"
	"tidal/node/internal/sys/answer"
	"tidal/node/unstable/sleep"
)

const (
	// Each request in progress takes a connection to a node. Renewals have their own, so that slow reads cost no lease.
	maxRequests = 128
	maxRenewals = 64

	retryPause = 100 * time.Millisecond
)

// router implements kv.Router with the Go client.
type router struct {
	c                  *client.Client
	cluster            *cluster
	requests, renewals chan struct{} // semaphores
}

func newRouter(c *client.Client, cluster *cluster) *router {
	return &router{c: c, cluster: cluster, requests: make(chan struct{}, maxRequests), renewals: make(chan struct{}, maxRenewals)}
}

// Do tries the nodes until one answers or the request's time is over.
func (r *router) Do(ctx context.Context, req *api.Request) (*api.Response, error) {
	if limit := time.Now().Add(api.Patience); req.Deadline.IsZero() || req.Deadline.After(limit) {
		req.Deadline = limit
	}
	ctx, cancel := context.WithDeadline(ctx, req.Deadline)
	defer cancel()
	if places := r.placesFor(req); places != nil {
		select {
		case places <- struct{}{}:
			defer func() { <-places }()
		case <-ctx.Done():
			return nil, ended(ctx, errors.New("earlier requests are still waiting for one"))
		}
	}
	if kv.IsForEtcd(ctx) && !kv.IsNode(req.Principal) { // a feed serves the watches of both APIs
		caller := req.Principal.Name
		defer func() { req.Principal.Name = caller }()
		req.Principal.Name = kv.EtcdMark
	}
	resp, err := r.c.Proxy(ctx, req)
	for errors.Is(err, client.ErrUnreachable) && sleep.For(ctx, retryPause) { // no node has got the request
		resp, err = r.c.Proxy(ctx, req)
	}
	if api.CodeOf(err) == api.CodeTableNotFound {
		r.cluster.forget(req.Table)
	}
	if api.CodeOf(err) == api.CodeNotFound { // an application would take a 404 for a missing row
		return nil, &api.Error{
			Code: api.CodeNotReady, Message: "the nodes run a release that serves no proxy",
			Hint: "upgrade the cluster, or connect to a node itself", RetryAfter: time.Second,
		}
	}
	if err != nil {
		return nil, ended(ctx, err)
	}
	if room := answer.From(ctx); !room.Try(len(resp.Value)) {
		_ = room.Await(ctx, len(resp.Value)) // the answer is here, so a refusal would save nothing
	}
	return resp, nil
}

// placesFor returns the semaphore of a request, or nil for the one poll by which a table's watches wait.
func (r *router) placesFor(req *api.Request) chan struct{} {
	if req.Op == api.OpRenew {
		return r.renewals
	}
	if req.Op == api.OpPoll {
		if p, err := history.DecodePoll(req.Value); err == nil && p.Wait {
			return nil
		}
	}
	return r.requests
}

// ended returns an error of the Go client as the front ends expect it.
func ended(ctx context.Context, err error) error {
	if errors.Is(ctx.Err(), context.Canceled) {
		return context.Cause(ctx)
	}
	if e, answered := errors.AsType[*api.Error](err); answered {
		return history.WithCause(e)
	}
	return unreachable(err)
}

func unreachable(cause error) error {
	return &api.Error{Code: api.CodeOwnerUnreachable, Message: "the proxy reaches no node: " + cause.Error(), RetryAfter: time.Second}
}

// Admit leaves the decision to the node.
func (*router) Admit(api.Op, string, int) error { return nil }
