package owner

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/semaphore"

	"tidal/node/api"
	"tidal/node/internal/sys/quota"
	"tidal/node/kit/defects"
	"tidal/node/kit/sleep"
)

const (
	applySlots    = 64             // wide writes of a table in the log, while they prove cheap
	costlyWeight  = applySlots / 2 // slots of a wide write otherwise: one is applied while the next is replicated
	weightKept    = time.Second    // after so long without a wide write, the next one counts as costly
	lateAfter     = time.Second    // a table whose entries wait for so long takes no further writes
	applyWait     = api.Patience / 2
	abandonedKept = time.Second // for which a write keeps its slots after its caller has given up

	narrowChanges = 128 // a batch with more changes is wide
)

// applyLimiter holds back a table's writes while the raft loop has work left for that table. A write that waits here can
// still be refused with a known outcome, and renewals overtake it. In the log it would be applied on every replica,
// long after its caller has given up.
//
// A wide write is one that may visit many rows. Only applying it tells how many, so few are in the log at a time.
type applyLimiter struct {
	heads   byRole[chan struct{}] // capacity 1: the first of the waiting writes
	slots   *semaphore.Weighted
	weight  atomic.Int64  // slots that the next wide write takes
	overran atomic.Bool   // the last wide write needed several passes
	endedAt atomic.Int64  // of that write, on the host's clock
	decided atomic.Uint64 // wide writes that have ended with a known outcome
}

func newApplyLimiter() *applyLimiter {
	w := &applyLimiter{slots: semaphore.NewWeighted(applySlots)}
	w.heads.admins = make(chan struct{}, 1)
	w.heads.others = make(chan struct{}, 1)
	w.weight.Store(costlyWeight)
	return w
}

// late reports whether the table's committed entries have been waiting for long.
func (t *Tables) late(r *replica) bool {
	since := time.Duration(r.gauge.Waiting.Load())
	return since != 0 && t.o.Host.Clock()-since >= lateAfter
}

// admitApply waits until a write may be proposed, in order of arrival. Admins alternate with the other clients.
// The caller passes the proposal's error to done.
func (t *Tables) admitApply(ctx context.Context, r *replica, client api.Principal, wide bool) (done func(error), err error) {
	if defects.On(t.o.NoTurns) || (!wide && !t.late(r)) {
		return func(error) {}, nil
	}
	decided := r.apply.decided.Load()
	ctx, cancel := limitWait(ctx, applyWait)
	defer cancel()
	head := *r.apply.heads.of(client)
	countDelay := sync.OnceFunc(func() { t.o.Meter.Delayed(quota.Apply) })
	if len(head) > 0 || t.late(r) {
		countDelay()
	}
	select {
	case head <- struct{}{}:
		defer func() { <-head }()
	case <-ctx.Done():
		return nil, t.heldBack(r, decided)
	}
	for t.late(r) {
		if !sleep.For(ctx, busyPoll) {
			return nil, t.heldBack(r, decided)
		}
	}
	if !wide {
		return func(error) {}, nil
	}
	return t.takeSlots(ctx, r, decided, countDelay)
}

// takeSlots admits the wide write at the head of the queue.
func (t *Tables) takeSlots(ctx context.Context, r *replica, decided uint64, countDelay func()) (done func(error), err error) {
	w := r.apply
	if t.o.Host.Clock()-time.Duration(w.endedAt.Load()) > weightKept {
		w.weight.Store(costlyWeight)
	}
	weight := w.weight.Load()
	if !acquire(ctx, w.slots, weight, countDelay) {
		return nil, t.heldBack(r, decided)
	}
	// A short entry can write megabytes, so costly writes give way as large ones do.
	if w.overran.Load() && !awaitDisks(ctx, t.o.Meter, func() (bool, bool) { return t.backlog(r.info.ID) }) {
		w.slots.Release(weight)
		return nil, t.notAdmitted(r)
	}
	overruns := r.gauge.Overruns.Load()
	return func(err error) {
		overran := r.gauge.Overruns.Load() != overruns
		w.overran.Store(overran)
		w.endedAt.Store(int64(t.o.Host.Clock()))
		if overran {
			w.weight.Store(costlyWeight)
		} else {
			w.weight.Store(max(w.weight.Load()-1, 1))
		}
		if api.CodeOf(err) == api.CodeOutcomeUnknown { // its entry may still be in the log
			time.AfterFunc(abandonedKept, func() { w.slots.Release(weight) })
		} else {
			w.decided.Add(1)
			w.slots.Release(weight)
		}
	}, nil
}

// heldBack returns the refusal of a write that has waited in vain. If the table has moved meanwhile, the router tries
// the next owner. decided is the limiter's count at the start of the wait.
func (t *Tables) heldBack(r *replica, decided uint64) error {
	switch s := r.state.Load(); {
	case !s.Leads:
		return r.staleOwnerError(t.o.Node, s)
	case r.gauge.Waiting.Load() != 0, r.apply.overran.Load():
		return t.busyError(r)
	case r.apply.decided.Load() != decided: // the queue moves, but too slowly
		return t.notAdmitted(r)
	}
	return t.refusal(r, context.DeadlineExceeded) // the writes before it are not committed
}

func (t *Tables) busyError(r *replica) error {
	t.o.Meter.Refused(quota.Apply)
	return &api.Error{
		Code: api.CodeTooMany, RetryAfter: time.Second,
		Message: "table " + r.info.Name + " is busy with writes that compare or change many rows",
		Hint:    "the request had no effect: retry it later, and send fewer such writes at a time",
	}
}
