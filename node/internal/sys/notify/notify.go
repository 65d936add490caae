package notify

import (
	"sync"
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
