package progress

import (
	"context"
	"errors"
	"sync"
	"time"
)

// SlowAfter is the age from which a transfer should report its progress. A quick exchange must not
// report any, or a series of quick refusals would keep its caller waiting.
const SlowAfter = 200 * time.Millisecond

// maxLosses is the number of failed transfers after which a limit ignores progress. Without it, a
// call whose answer always breaks off would be repeated for ever.
const maxLosses = 3

type (
	limitKey    struct{}
	observerKey struct{}
)

// limit is a context that ends after a time without progress.
//
// Its Deadline is that of its parent, because a context's deadline must never move. It also takes
// its values from the parent, and not from ended: otherwise derived contexts would attach themselves
// to ended, and report context.Canceled after a timeout.
type limit struct {
	context.Context //nolint:containedctx // the parent

	ended   context.Context //nolint:containedctx // implements Done
	outer   *limit          // the next limit above this one; may be nil
	silence time.Duration

	mu      sync.Mutex
	timer   *time.Timer
	expires time.Time
	losses  int
}

// WithTimeout returns a context that ends with context.DeadlineExceeded once Note has not been
// called for the given time.
func WithTimeout(parent context.Context, silence time.Duration) (context.Context, context.CancelFunc) {
	ended, end := context.WithCancelCause(parent)
	l := &limit{
		Context: parent,
		ended:   ended,
		outer:   limitOf(parent),
		silence: silence,
		expires: time.Now().Add(silence),
		timer:   time.AfterFunc(silence, func() { end(context.DeadlineExceeded) }),
	}
	return l, func() {
		end(nil)
		l.timer.Stop()
	}
}

// limitOf returns the nearest limit of ctx, or nil.
func limitOf(ctx context.Context) *limit {
	l, _ := ctx.Value(limitKey{}).(*limit)
	return l
}

// Done implements context.Context.
func (l *limit) Done() <-chan struct{} { return l.ended.Done() }

// Err implements context.Context.
func (l *limit) Err() error {
	err := l.ended.Err()
	if err != nil && errors.Is(context.Cause(l.ended), context.DeadlineExceeded) {
		return context.DeadlineExceeded
	}
	return err
}

// Value implements context.Context.
func (l *limit) Value(key any) any {
	if key == (limitKey{}) {
		return l
	}
	return l.Context.Value(key)
}

// AfterFunc saves package context a goroutine for each derived context.
func (l *limit) AfterFunc(f func()) (stop func() bool) { return context.AfterFunc(l.ended, f) }

// eachLimit calls f with each limit of ctx, under that limit's lock. It leaves out the limits that
// ctx has outlived, as it can after context.WithoutCancel.
func eachLimit(ctx context.Context, f func(*limit)) {
	for l := limitOf(ctx); l != nil; l = l.outer {
		if l.ended.Err() == nil {
			l.mu.Lock()
			f(l)
			l.mu.Unlock()
		}
	}
}

// Note reports that a transfer for ctx has advanced. It restarts the limits of ctx.
func Note(ctx context.Context) {
	eachLimit(ctx, func(l *limit) {
		if l.losses < maxLosses {
			l.expires = time.Now().Add(l.silence)
			l.timer.Reset(l.silence)
		}
	})
	if observer, ok := ctx.Value(observerKey{}).(func()); ok {
		observer()
	}
}

// NoteLoss reports that a transfer has failed after it had called Note.
func NoteLoss(ctx context.Context) {
	eachLimit(ctx, func(l *limit) { l.losses++ })
}

// Observe returns a context with which Note also calls f, possibly from several goroutines.
func Observe(ctx context.Context, f func()) context.Context {
	outer, hasOuter := ctx.Value(observerKey{}).(func())
	return context.WithValue(ctx, observerKey{}, func() {
		f()
		if hasOuter {
			outer()
		}
	})
}

// Deadline returns the time at which ctx ends if no further progress is made.
func Deadline(ctx context.Context) (deadline time.Time, ok bool) {
	deadline, ok = ctx.Deadline()
	eachLimit(ctx, func(l *limit) {
		if !ok || l.expires.Before(deadline) {
			deadline = l.expires
			ok = true
		}
	})
	return deadline, ok
}
