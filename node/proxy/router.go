package proxy

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"tidal/node/api"
	"tidal/node/client"
	"tidal/node/internal/format/history"
	"tidal/node/internal/format/wire"
	"tidal/node/internal/rows/kv"
	"tidal/node/internal/sys/answer"
	"tidal/node/internal/sys/quota"
	"tidal/node/kit/progress"
	"tidal/node/kit/sleep"
)

const (
	// Each request in progress takes a connection to a node. Renewals have their own, so that slow reads cost no lease.
	maxRequests = 128
	maxRenewals = 64

	retryPause = 100 * time.Millisecond
	// lastingRefusals leaves an expired certificate the time to be renewed.
	lastingRefusals = 5
)

// router implements kv.Router with the Go client.
type router struct {
	cluster            *cluster
	requests, renewals chan struct{} // semaphores
	advances           atomic.Uint64 // counts the progress of all slow transfers
}

func newRouter(cluster *cluster) *router {
	return &router{cluster: cluster, requests: make(chan struct{}, maxRequests), renewals: make(chan struct{}, maxRenewals)}
}

// Do tries the nodes until one answers, the caller's deadline has passed, or nothing has advanced
// for api.Patience.
func (r *router) Do(ctx context.Context, req *api.Request) (*api.Response, error) {
	if !req.Deadline.IsZero() {
		var stop context.CancelFunc
		ctx, stop = context.WithDeadline(ctx, req.Deadline)
		defer stop()
	}
	ctx, cancel := progress.WithTimeout(ctx, api.Patience)
	defer cancel()
	for {
		var missingBytes int
		resp, err := r.attempt(withAnswerReserver(ctx, req.Op, &missingBytes), req)
		if err == nil || missingBytes == 0 {
			return resp, err
		}
		if err = answer.From(ctx).Await(ctx, missingBytes); err != nil {
			return nil, err
		}
	}
}

// attempt sends a request once it has passed its semaphore.
func (r *router) attempt(ctx context.Context, req *api.Request) (*api.Response, error) {
	if semaphore := r.semaphoreFor(req); semaphore != nil {
		if !r.acquire(ctx, semaphore) {
			return nil, ended(ctx, errors.New("earlier requests are still waiting for one"))
		}
		defer func() { <-semaphore }()
	}
	resp, err := r.send(progress.Observe(ctx, func() { r.advances.Add(1) }), req)
	if api.CodeOf(err) == api.CodeTableNotFound {
		r.cluster.forget(req.Table)
	}
	if refusalOf(err) != nil && kv.IsNode(req.Principal) { // open watches go on once the cause is removed
		return nil, unreachable(err)
	}
	if err != nil {
		return nil, ended(ctx, err)
	}
	return resp, nil
}

// acquire takes a place in a semaphore, and reports false if ctx ends first. The progress of the
// transfers ahead counts for the request that waits behind them.
func (r *router) acquire(ctx context.Context, semaphore chan<- struct{}) bool {
	for {
		before := r.advances.Load()
		select {
		case semaphore <- struct{}{}:
			return true
		case <-ctx.Done():
			return false
		case <-time.After(api.Patience / 2):
		}
		if r.advances.Load() != before {
			progress.Note(ctx)
		}
	}
}

// withAnswerReserver returns a context with which the Go client reserves the memory of an answer before it reads the
// answer. A read that finds no memory ends, and sets missingBytes: a wait here would hold the semaphore and the node's
// memory.
func withAnswerReserver(ctx context.Context, op api.Op, missingBytes *int) context.Context {
	if op == api.OpRenew { // its answer is small, and its attempts run concurrently
		return ctx
	}
	return context.WithValue(ctx, wire.ReserverKey{}, wire.Reserver(func(ctx context.Context, bytes int) error {
		if err := answer.From(ctx).CheckSize(bytes); err != nil {
			if op.Writes() {
				return answer.AfterWrite(err)
			}
			return err
		}
		if !op.Writes() && !answer.From(ctx).Try(bytes) {
			*missingBytes = bytes
			return errors.New("the answer must wait for memory")
		}
		if err := answer.From(ctx).Await(ctx, bytes); err != nil {
			return answer.AfterWrite(err)
		}
		return nil
	}))
}

// send repeats a request that no node has got, unless the nodes keep refusing the proxy.
func (r *router) send(ctx context.Context, req *api.Request) (*api.Response, error) {
	sent := *req
	if kv.IsForEtcd(ctx) && !kv.IsNode(req.Principal) { // a feed serves the watches of both APIs
		sent.Principal.Name = kv.EtcdMark
	}
	for refusals := 0; ; {
		resp, err := r.cluster.c.Proxy(ctx, &sent)
		if refusalOf(err) != nil {
			refusals++
		}
		if !errors.Is(err, client.ErrUnreachable) || refusals == lastingRefusals || !sleep.For(ctx, retryPause) {
			req.Born = sent.Born
			return resp, err
		}
	}
}

// semaphoreFor returns the semaphore of a request, or nil for the one poll by which a table's watches wait.
func (r *router) semaphoreFor(req *api.Request) chan struct{} {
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
	if refusal := refusalOf(err); refusal != nil {
		return refusal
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
func (*router) Admit(quota.Holder, int) error { return nil }

// refusalOfRefresh is refusalOf for the proxy's own requests, whose only conflict is a node that is too old.
func refusalOfRefresh(err error) *api.Error {
	if api.CodeOf(err) == api.CodeConflict {
		return api.AsError(err)
	}
	return refusalOf(err)
}

// refusalOf returns the caller's error for a failure that lasts until somebody acts, and otherwise nil. Libraries do not
// retry after these codes, so the application sees the cause.
func refusalOf(err error) *api.Error {
	if other, ok := errors.AsType[*client.ChangedClusterError](err); ok {
		return &api.Error{
			Code: api.CodeConflict, Message: "the proxy's nodes belong to another cluster, with id " + other.Got.String(),
			Hint: "if that is intended, restart the proxy",
		}
	}
	if mixed, ok := errors.AsType[*client.MixedClustersError](err); ok {
		return &api.Error{Code: api.CodeConflict, Message: mixed.Error(), Hint: "start the proxy with the endpoints of one cluster"}
	}
	if silent, ok := errors.AsType[*client.UnreachableError](err); ok {
		return tlsRefusal(silent.Causes)
	}
	return nil
}

// tlsRefusal takes one node's refusal of the proxy's certificate for that of all. Any other failure of TLS may be a
// stranger's, and counts only if every endpoint has it.
func tlsRefusal(causes []*client.EndpointError) *api.Error {
	failed := 0
	for _, cause := range causes {
		if !errors.Is(cause, client.ErrTLS) {
			continue
		}
		failed++
		if failed == len(causes) || errors.Is(cause, client.ErrCertificateRefused) {
			return &api.Error{
				Code: api.CodeUnauthorized, Message: "the proxy cannot connect: " + cause.Err.Error(),
				Hint: "if its certificate is revoked, has expired or is of another cluster, give it a new one",
			}
		}
	}
	return nil
}

// withoutRepeats passes on an error that stays the same only once an hour. A refused client tries to renew every second.
func withoutRepeats(report func(error)) func(error) {
	var mu sync.Mutex
	var last string
	var told time.Time
	return func(err error) {
		mu.Lock()
		repeated := err.Error() == last && time.Since(told) < time.Hour
		if !repeated {
			last = err.Error()
			told = time.Now()
		}
		mu.Unlock()
		if !repeated {
			report(err)
		}
	}
}
