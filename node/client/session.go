package client

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"tidal/node/api"
	"tidal/node/kit/sleep"
)

// ErrSessionEnded reports that a session is over. When that cancels the context of a Session or a
// Lock, context.Cause returns an error that wraps it.
var ErrSessionEnded = errors.New("the session has ended")

// A session renews its lease after a third of the TTL, as etcd's clients do. Without an answer, it
// asks another node after each tenth of the TTL. It gives up when only a fifth is left, so that its
// user can stop before anybody else sees the lease expire. With a TTL of 15 s, it renews after 5 s,
// asks another node every 1.5 s, and gives up at 12 s.
const (
	renewalsPerTTL = 3
	marginsPerTTL  = 5
	attemptsPerTTL = 10
)

// Session is a lease that is renewed in the background, so that its rows exist while this process
// does. It must be closed, before its client. It is safe for concurrent use.
type Session struct {
	c       *Client
	table   string
	lease   api.LeaseID
	ttl     time.Duration
	expires atomic.Pointer[time.Time]

	end   context.CancelCauseFunc
	done  <-chan struct{}
	cause func() error // nil until done is closed
	tasks sync.WaitGroup
}

// NewSession grants a lease in a history table, and starts to renew it. ctx limits only the grant.
// A TTL of 10 s or more outlasts the crash of a node.
func (c *Client) NewSession(ctx context.Context, table string, ttl time.Duration) (*Session, error) {
	s, _, err := c.newSession(ctx, table, ttl)
	return s, err
}

// newSession is like NewSession, but also returns the context under which the session's goroutines
// run.
func (c *Client) newSession(ctx context.Context, table string, ttl time.Duration) (*Session, context.Context, error) {
	s := &Session{c: c, table: table}
	for s.lease == 0 {
		sent := time.Now()
		l, err := c.GrantLease(ctx, table, ttl)
		if err != nil {
			return nil, nil, err
		}
		// If the grant took half of the TTL or more, as it can while the table has no owner, too
		// little time is left for a renewal. Ask for a new lease then, and let this one expire.
		s.ttl = time.Duration(l.TTL) * time.Second
		if time.Since(sent) < s.ttl/2 {
			s.lease = l.ID
			s.expires.Store(new(sent.Add(s.ttl)))
		}
	}
	running, end := context.WithCancelCause(context.WithoutCancel(ctx))
	s.end = end
	s.done = running.Done()
	s.cause = func() error { return context.Cause(running) }
	s.tasks.Go(func() { s.fail(s.renew(running)) })
	return s, running, nil
}

// fail ends the session with a cause. It has no effect if the session has already ended.
func (s *Session) fail(cause error) { s.end(fmt.Errorf("%w: %w", ErrSessionEnded, cause)) }

// renew keeps the lease until that fails or ctx ends.
func (s *Session) renew(ctx context.Context) error {
	for {
		lastRenewal := s.Expires().Add(-s.ttl)
		nextRenewal := lastRenewal.Add(s.ttl / renewalsPerTTL)
		if !sleep.For(ctx, time.Until(nextRenewal)) {
			return ctx.Err()
		}
		if err := s.renewOnce(ctx); err != nil {
			return err
		}
	}
}

// renewOnce tries to renew the lease until a node acknowledges the renewal, or only a fifth of the
// TTL is left.
func (s *Session) renewOnce(ctx context.Context) error {
	ctx, cancel := context.WithDeadline(ctx, s.renewalDeadline())
	defer cancel()
	_, sent, err := s.c.hedge(ctx, renewCall(s.table, s.lease), min(s.ttl/attemptsPerTTL, minSilence))
	switch {
	case err == nil:
		s.expires.Store(new(sent.Add(s.ttl)))
	case !isFinal(err):
		return fmt.Errorf("lease %s was not renewed in time: %w", s.lease, err)
	}
	return err
}

func (s *Session) renewalDeadline() time.Time { return s.Expires().Add(-s.ttl / marginsPerTTL) }

// Lease returns the lease's id, for WriteOptions and api.Operation.
func (s *Session) Lease() api.LeaseID { return s.lease }

// Expires returns the earliest time at which the lease can expire. That is the time at which the
// last acknowledged renewal was sent, plus the TTL. Somebody may revoke the lease earlier.
func (s *Session) Expires() time.Time { return *s.expires.Load() }

// Context returns a context that also ends with the session: when it is closed, when a renewal
// finds the lease gone, or a fifth of the TTL before Expires. context.Cause then wraps
// ErrSessionEnded.
func (s *Session) Context(parent context.Context) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancelCause(parent)
	if err := s.err(); err != nil {
		cancel(err)
	}
	go func() {
		select {
		case <-s.done:
			cancel(s.cause())
		case <-ctx.Done():
		}
	}()
	return ctx, func() { cancel(nil) }
}

// err returns why the session has ended, or nil. It reads the clock, since a process that was
// paused may get here before its timers fire.
func (s *Session) err() error {
	if time.Now().After(s.renewalDeadline()) {
		s.fail(fmt.Errorf("lease %s was not renewed in time", s.lease))
	}
	return s.cause()
}

// Close ends the session and revokes its lease, also if ctx is already cancelled. If that fails,
// the lease expires.
func (s *Session) Close(ctx context.Context) error {
	s.fail(errors.New("it was closed"))
	s.tasks.Wait()
	// Waiting for longer than the lease lasts would gain nothing.
	limit := max(time.Until(s.Expires()), time.Second)
	if deadline, ok := ctx.Deadline(); ok && ctx.Err() == nil {
		limit = min(limit, time.Until(deadline))
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), limit)
	defer cancel()
	return s.c.RevokeLease(ctx, s.table, s.lease)
}
