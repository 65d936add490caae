package notify

import (
	"sync"
	"time"
)

// Signal wakes all goroutines that wait for the next change. The zero value is ready for use.
type Signal struct {
	mu sync.Mutex
	ch chan struct{} // nil without waiters
}

// Wait returns a channel that the next Fire closes. Call it before reading the state that may change.
func (s *Signal) Wait() <-chan struct{} {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.ch == nil {
		s.ch = make(chan struct{})
	}
	return s.ch
}

// Fire wakes all waiters.
func (s *Signal) Fire() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.ch != nil {
		close(s.ch)
		s.ch = nil
	}
}

// UntilTick returns the time until the clock shows the next multiple of an interval, which is at most that interval.
//
// Waking the process costs an idle node more than its periodic work does, and loops that wait for these moments share
// their wake-ups. Raft's ticks must not use them: the election timeouts of different nodes would coincide.
func UntilTick(interval time.Duration) time.Duration {
	return interval - time.Duration(time.Now().UnixNano())%interval
}

// Tick returns a channel that receives once, after UntilTick.
func Tick(interval time.Duration) <-chan time.Time { return time.After(UntilTick(interval)) }
