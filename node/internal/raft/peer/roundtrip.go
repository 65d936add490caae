package peer

import (
	"sync"
	"time"
)

// roundTrips times the pings of a session. Pongs carry no number, and come in the order of the pings.
type roundTrips struct {
	report func(time.Duration) // nil: nothing is timed

	mu   sync.Mutex
	sent []time.Time // a session ends after a few pings without a pong
}

func (r *roundTrips) ping() {
	if r.report == nil {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.sent = append(r.sent, time.Now())
}

func (r *roundTrips) pong() {
	r.mu.Lock()
	defer r.mu.Unlock()
	if len(r.sent) > 0 {
		r.report(time.Since(r.sent[0]))
		r.sent = r.sent[1:]
	}
}
