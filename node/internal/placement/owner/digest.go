package owner

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"tidal/node/api"
	"tidal/node/internal/disk/store"
	"tidal/node/internal/format/apierr"
	"tidal/node/internal/raft/rafthost"
	"tidal/node/internal/state/table"
)

// Read rates for Digest, in bytes per second: DigestRate for requested checks, IdleRate for background checks.
const (
	DigestRate = 64 << 20
	IdleRate   = 16 << 20
)

// markTimeout limits the wait for a mark, so that a replica that lags does not use up the time that a large table's hash needs.
const markTimeout = 2 * time.Minute

// markWaiters holds the Digest calls that wait for a view of a replica at its next mark. A mark is an
// entry without a command.
type markWaiters struct {
	due uint64 // index of an applied mark that deliver has yet to serve, or 0; raft loop only
	mu  struct {
		sync.Mutex
		waiting []markWaiter
	}
}

// markWaiter waits for the first mark with an index above after.
type markWaiter struct {
	c     chan markView
	after uint64
}

// markView is a view of a replica as of the mark at index.
type markView struct {
	index uint64
	view  *store.View
	err   error
}

// wait returns a channel that receives one view, at the first mark after an index, and a function that
// cancels the wait.
func (l *markWaiters) wait(after uint64) (<-chan markView, func()) {
	c := make(chan markView, 1)
	l.mu.Lock()
	defer l.mu.Unlock()
	l.mu.waiting = append(l.mu.waiting, markWaiter{c, after})
	return c, func() { l.cancel(c) }
}

func (l *markWaiters) cancel(c chan markView) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for i, x := range l.mu.waiting {
		if x.c == c {
			l.mu.waiting = append(l.mu.waiting[:i], l.mu.waiting[i+1:]...)
			return
		}
	}
	if got := <-c; got.view != nil { // delivered, but never received
		_ = got.view.Close() // read-only
	}
}

// applied records that the mark at index was applied.
func (l *markWaiters) applied(index uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if slices.ContainsFunc(l.mu.waiting, func(w markWaiter) bool { return w.after < index }) {
		l.due = index
	}
}

// deliver sends a view to each waiter for the due mark. The mark's batch must be committed.
func (l *markWaiters) deliver(db *store.DB, id api.TableID) {
	if l.due == 0 {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.mu.waiting = slices.DeleteFunc(l.mu.waiting, func(w markWaiter) bool {
		if w.after >= l.due {
			return false
		}
		view, err := table.View(db, id)
		w.c <- markView{l.due, view, err}
		return true
	})
	l.due = 0
}

// Digest waits for the first mark after the end of the local log. It returns the mark's index and the hash
// of the replica as of that index, read at rate bytes per second. Replicas that wait for the same mark and
// applied the same entries return the same result. Errors: rafthost.ErrNoGroup, not-ready if no mark arrives,
// the end of ctx, or a disk error.
func (t *Tables) Digest(ctx context.Context, id api.TableID, rate int) (index uint64, hash [32]byte, err error) {
	r := t.find(id)
	if r == nil {
		return 0, hash, rafthost.ErrNoGroup
	}
	// Skip the marks already in the log, from an earlier check or a new leader: a follower may apply them
	// only when the next mark arrives.
	p, err := t.o.Host.Progress(ctx, uint64(id))
	if err != nil {
		return 0, hash, err
	}
	c, end := r.marks.wait(p.Last)
	select {
	case <-ctx.Done():
		end()
		return 0, hash, context.Cause(ctx)
	case <-time.After(markTimeout):
		end()
		return 0, hash, apierr.NotReady("the replica did not reach the position of the check within %s", markTimeout.String())
	case got := <-c:
		if got.err != nil {
			return 0, hash, got.err
		}
		hash, err = table.HashView(got.view, pacer(ctx, rate))
		return got.index, hash, errors.Join(err, got.view.Close())
	}
}

// Mark proposes a mark, an entry without a command. It fails like rafthost.Host.Propose.
func (t *Tables) Mark(ctx context.Context, id api.TableID) error {
	_, err := t.o.Host.Propose(ctx, uint64(id), [16]byte{}, nil)
	return err
}

// pacer returns a rate limiter to call after reading n bytes. It fails once ctx has ended, even if it has
// no reason to wait.
func pacer(ctx context.Context, rate int) func(n int) error {
	began := time.Now()
	done := 0
	return func(n int) error {
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		done += n
		ahead := time.Duration(float64(done)/float64(rate)*float64(time.Second)) - time.Since(began)
		if ahead < 10*time.Millisecond {
			return nil
		}
		timer := time.NewTimer(ahead)
		defer timer.Stop()
		select {
		case <-timer.C:
			return nil
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}
