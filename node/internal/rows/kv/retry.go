package kv

import (
	"context"
	"errors"
	"math/rand/v2"
	"time"

	"tidal/node/api"
	"tidal/node/internal/sys/trace"
	"tidal/node/kit/sleep"
)

// The pauses between the attempts of a request double from FirstPause to LastPause.
const (
	FirstPause = 10 * time.Millisecond
	LastPause  = 500 * time.Millisecond
)

// longestWait stands in for the deadline of a request that has none. The answers to far clients can hold memory for minutes.
const longestWait = 10 * time.Minute

// patienceOf returns the time until which a request may wait for the end of an overload.
func patienceOf(ctx context.Context) time.Time {
	if deadline, ok := ctx.Deadline(); ok {
		return deadline
	}
	return time.Now().Add(longestWait)
}

// RetryOnOverload repeats a request that meets overload, until shortly before its deadline. Such a request had no effect,
// and etcd's clients do not repeat writes themselves.
//
// A table's limit can hold a request for as long as its client likes. That wait ends once leaving is closed, or else it
// would keep a stopping node's port shut for all clients. At a limit and at a stopping node, a request without a deadline
// has only api.Patience.
func RetryOnOverload(ctx context.Context, leaving <-chan struct{}, try func() error) error {
	err := try()
	if err == nil {
		return nil
	}
	refusedAt := time.Now()
	deadline := patienceOf(ctx)
	_, hasDeadline := ctx.Deadline()
	for pause := FirstPause; ; pause = min(2*pause, LastPause) {
		e, refused := errors.AsType[*api.Error](err)
		if !refused || e.Code != api.CodeTooMany || e.RetryAfter == 0 || (e.Limited && isClosed(leaving)) {
			return err
		}
		if !hasDeadline && (e.Limited || isClosed(leaving)) {
			deadline = refusedAt.Add(api.Patience)
		}
		wait := pause/2 + rand.N(pause/2) //nolint:gosec // spreads the attempts, not for security
		stage := trace.Queue
		var wake <-chan struct{}
		if e.Limited { // an earlier attempt would only be forwarded in vain
			wait += e.RetryAfter
			stage = trace.Limit
			wake = leaving
		}
		if time.Until(deadline) < max(wait, pause)+pause {
			return err
		}
		trace.From(ctx).Enter(stage)
		if !sleep.OrWake(ctx, wait, wake) {
			return err
		}
		err = try()
	}
}

func isClosed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}
