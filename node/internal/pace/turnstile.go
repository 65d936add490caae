package pace

import (
	"context"
	"runtime"
	"time"
)

// Turnstile admits a fixed number of goroutines for each round of the Go scheduler's run queue. With idle processors
// that takes no time. Under overload the excess waits here instead of in the run queue, where it would delay heartbeats
// and every step of the work that is already admitted.
type Turnstile chan struct{}

// NewTurnstile returns a Turnstile that admits so many goroutines a round for each processor.
func NewTurnstile(perProcessor int) Turnstile {
	return make(Turnstile, perProcessor*runtime.GOMAXPROCS(0))
}

// Pass waits for the caller's turn, in order of arrival. It returns false if the limit passes or ctx ends first.
func (t Turnstile) Pass(ctx context.Context, limit time.Duration) bool {
	select {
	case t <- struct{}{}:
	default:
		select {
		case t <- struct{}{}:
		case <-time.After(limit):
			return false
		case <-ctx.Done():
			return false
		}
	}
	runtime.Gosched() // to the end of the run queue
	<-t
	return true
}

// InUse reports whether a goroutine is passing.
func (t Turnstile) InUse() bool { return len(t) > 0 }
