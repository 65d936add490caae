package notify

import (
	"context"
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

// Sleep waits for d, a change or the end of ctx, and reports whether ctx has ended. change may be nil.
func Sleep(ctx context.Context, d time.Duration, change <-chan struct{}) (ended bool) {
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-t.C:
	case <-change:
	case <-ctx.Done():
	}
	return ctx.Err() != nil
}
