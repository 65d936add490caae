package watch

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"tidal/node/internal/format/history"
)

// slotTime is the longest time for which a poll holds a slot. A slower one waits for an owner, which takes no memory.
const slotTime = 250 * time.Millisecond

// errRetry is the failure of a read that may succeed later.
var errRetry = errors.New("the history cannot be read at the moment")

// trimmedError is the failure of a read of events that compaction has removed.
type trimmedError struct{ floor int64 }

func (e trimmedError) Error() string {
	return fmt.Sprintf("the history begins at revision %d", e.floor)
}

// read polls the history in one of the node's slots, which go to their callers in order. A table has at most two of
// those: its scan, and the stream that has the turn. The error is errRetry, a trimmedError, or a permanent one.
func (f *feed) read(ctx context.Context, p history.Poll) (*history.Answer, error) {
	if !f.failing.Load() {
		if !acquire(ctx, f.hub.slots) {
			return nil, errRetry
		}
		release := sync.OnceFunc(func() { <-f.hub.slots })
		defer release()
		timer := time.AfterFunc(slotTime, release)
		defer timer.Stop()
	}
	a, err := f.hub.source(ctx, f.table, p)
	switch {
	case ctx.Err() != nil, f.outdated():
		return nil, errRetry
	case err != nil && permanent(err):
		return nil, err
	}
	f.failing.Store(err != nil)
	switch {
	case err != nil, !a.Lost && !p.From.Before(a.Next): // a new owner may not have applied the revision yet
		return nil, errRetry
	case a.Lost:
		return nil, trimmedError{a.Floor}
	}
	return a, nil
}

// readInTurn is read for a stream. It fails at once without an owner, because the stream holds room meanwhile.
func (f *feed) readInTurn(ctx context.Context, p history.Poll) (*history.Answer, error) {
	if !acquire(ctx, f.turn) {
		return nil, errRetry
	}
	defer func() { <-f.turn }()
	if f.failing.Load() {
		return nil, errRetry
	}
	return f.read(ctx, p)
}

// readRevision returns the size of a watch's events in one revision, and a page with them unless they exceed room.
func (f *feed) readRevision(ctx context.Context, w *watcher, revision int64, room int) (*page, int, error) {
	r := pager{scope: scope{w.Span, w.Previous}, next: history.Cursor{Revision: revision}}
	var events []history.Event
	size := 0
	for r.next.Revision == revision && size <= history.MaxAnswer {
		a, err := f.readInTurn(ctx, r.poll())
		if err != nil {
			return nil, 0, err
		}
		own := a.Events[:search(a.Events, revision+1)]
		size += sizeOf(own)
		if size <= room {
			events = appendCopies(events, own...)
		} else {
			events = nil
		}
		r.next = a.Next
	}
	return newPage(r.scope, revision, revision, events), size, nil
}

// acquire takes a place in a semaphore, and reports false if ctx ends first.
func acquire(ctx context.Context, semaphore chan<- struct{}) bool {
	select {
	case semaphore <- struct{}{}:
		return true
	case <-ctx.Done():
		return false
	}
}
