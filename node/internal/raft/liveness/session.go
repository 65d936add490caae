package liveness

import (
	"context"
	"sync"
)

// Session is one period in which a peer is up.
type Session struct {
	mu struct {
		sync.Mutex
		err     error // reason for the end; nil while the peer is up
		last    uint64
		cancels map[uint64]context.CancelCauseFunc
	}
}

func newSession() *Session {
	s := &Session{}
	s.mu.cancels = map[uint64]context.CancelCauseFunc{}
	return s
}

// Err returns why the session ended, nil while it lasts.
func (s *Session) Err() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.mu.err
}

// OnEnd calls cancel when the session ends, unless stop is called first. If it has
// ended already, OnEnd returns the reason and no stop.
func (s *Session) OnEnd(cancel context.CancelCauseFunc) (stop func(), err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.mu.err != nil {
		return nil, s.mu.err
	}
	s.mu.last++
	id := s.mu.last
	s.mu.cancels[id] = cancel
	return func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		delete(s.mu.cancels, id)
	}, nil
}

func (s *Session) end(reason error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.mu.err != nil {
		return
	}
	s.mu.err = reason
	for _, cancel := range s.mu.cancels {
		cancel(reason)
	}
	s.mu.cancels = nil
}
