package pace

import (
	"context"
	"runtime"
	"sync/atomic"
	"time"
)

// Turnstile admits a fixed number of goroutines for each round of the Go scheduler's run queue. With idle processors
// that takes no time. Under overload the excess waits here instead of in the run queue, where it would delay heartbeats
// and every step of the work that is already admitted.
type Turnstile struct {
	slots chan struct{}
	brake func() bool

	waiting   atomic.Int64
	crowdedAt atomic.Pointer[time.Time] // last time at which a goroutine left a long queue after a long wait
}

const (
	brakePoll = 10 * time.Millisecond
	maxBraked = 200 * time.Millisecond // for each goroutine, so that the turnstile never stops

	crowdSize = 32                     // goroutines that make a long queue
	crowdWait = 250 * time.Millisecond // a long wait
	crowdKept = time.Second            // bridges the gaps between rounds
)

// NewTurnstile returns a Turnstile that admits so many goroutines a round for each processor. While brake returns true
// it admits very few, which leaves the processors to more urgent work: Go has no priorities. brake may be nil.
func NewTurnstile(perProcessor int, brake func() bool) *Turnstile {
	return &Turnstile{slots: make(chan struct{}, perProcessor*runtime.GOMAXPROCS(0)), brake: brake}
}

// Pass waits for the caller's turn, in order of arrival. It returns false if the limit passes or ctx ends first.
func (t *Turnstile) Pass(ctx context.Context, limit time.Duration) bool {
	select {
	case t.slots <- struct{}{}:
	default:
		if !t.wait(ctx, limit) {
			return false
		}
	}
	runtime.Gosched() // to the end of the run queue
	for braked := time.Duration(0); t.brake != nil && braked < maxBraked && t.brake(); braked += brakePoll {
		time.Sleep(brakePoll)
	}
	<-t.slots
	return true
}

// wait queues for a slot, and reports whether it got one.
func (t *Turnstile) wait(ctx context.Context, limit time.Duration) (got bool) {
	begun := time.Now()
	t.waiting.Add(1)
	select {
	case t.slots <- struct{}{}:
		got = true
	case <-time.After(limit):
	case <-ctx.Done():
	}
	if t.waiting.Add(-1) >= crowdSize && time.Since(begun) >= crowdWait {
		t.crowdedAt.Store(new(time.Now()))
	}
	return got
}

// Crowded reports whether many goroutines have recently waited long for their turn.
func (t *Turnstile) Crowded() bool {
	at := t.crowdedAt.Load()
	return at != nil && time.Since(*at) < crowdKept
}

// InUse reports whether a goroutine is passing.
func (t *Turnstile) InUse() bool { return len(t.slots) > 0 }
