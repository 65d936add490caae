package watch

import (
	"context"
	"sync"
	"time"

	"tidal/node/api"
	"tidal/node/internal/history"
)

// confirmEvery is the interval at which a feed checks that its table has an owner, while a stream requires one.
const confirmEvery = 3 * time.Second

// watcher is an open watch.
type watcher struct {
	Watch

	id     ID
	stream *Stream
	active bool // it got events since the last periodic progress; only its stream uses this

	// The feed's lock guards the rest.
	// Invariant: the watch has been sent all its events before next. Unless pending is set, it has no event from next
	// to the ring's head. While pending is set, only its stream changes next, and the watcher is in the stream's
	// ready list or round.
	next    int64
	latest  int64 // the ring's head when the watch was last marked; it has no later event
	pending bool
}

// feed follows one table.
type feed struct {
	hub    *Hub
	table  Table
	cancel context.CancelFunc
	wg     sync.WaitGroup

	mu      sync.Mutex
	ring    ring
	term    uint64 // highest term of an answer
	index   index
	streams map[*Stream]struct{}
	waiting map[*Stream]struct{} // streams to wake at the next revision, whatever its keys
}

func newFeed(h *Hub, t Table, at history.Header) *feed {
	f := &feed{hub: h, table: t, term: at.Term, index: newIndex(), streams: map[*Stream]struct{}{}, waiting: map[*Stream]struct{}{}}
	f.ring.skip(at.Revision)
	return f
}

func (f *feed) start(ctx context.Context) {
	ctx, f.cancel = context.WithCancel(ctx)
	from := history.Cursor{Revision: f.ring.base}
	f.wg.Go(func() { f.follow(ctx, from) })
	f.wg.Go(func() { f.confirm(ctx) })
}

func (f *feed) stop() {
	f.cancel()
	f.wg.Wait()
}

func (f *feed) join(s *Stream) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.streams[s] = struct{}{}
}

// leave reports whether the stream was the last one.
func (f *feed) leave(s *Stream) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, w := range s.watchers {
		f.index.remove(w)
	}
	delete(f.streams, s)
	delete(f.waiting, s)
	return len(f.streams) == 0
}

// follow polls the owner until ctx ends or the table is gone.
func (f *feed) follow(ctx context.Context, from history.Cursor) {
	var partial []history.Event // of the revision that the last answer ended in
	for ctx.Err() == nil {
		a, err := f.hub.source(ctx, f.table, history.Poll{From: from, Previous: true, Wait: true})
		switch {
		case err == nil && (a.Lost || !a.Next.Before(from)):
			from, partial = f.receive(a, partial)
		case err != nil && permanent(err):
			f.hub.retire(f)
			f.end(err, func(*Stream) bool { return true })
			return
		default:
			pause(ctx, retryPause)
		}
	}
}

// receive publishes the whole revisions of an answer. It returns where the next poll begins, and the events so far of
// that revision.
func (f *feed) receive(a *history.Answer, partial []history.Event) (history.Cursor, []history.Event) {
	limit := f.hub.share()
	f.mu.Lock()
	defer f.mu.Unlock()
	f.term = max(f.term, a.Term)
	if a.Lost {
		return f.skipLocked(a.Revision), nil
	}
	events := a.Events
	if len(partial) > 0 {
		events = append(partial, events...) //nolint:gocritic // the caller gives partial up
	}
	n := search(events, a.Next.Revision)
	if head := a.Next.Revision - 1; head > f.ring.head {
		f.ring.add(events[:n], head, limit)
		for set, revision := range f.index.matches(events[:n]) {
			for w := range set {
				f.markLocked(w, revision)
			}
		}
		f.wakeWaitingLocked()
	}
	if sizeOf(events[n:]) > limit {
		return f.skipLocked(a.Next.Revision), nil
	}
	return a.Next, events[n:]
}

// skipLocked continues the feed after a revision without the events up to it. Every watch looks for them in the
// owner's history.
func (f *feed) skipLocked(head int64) history.Cursor {
	missed := f.ring.head + 1
	f.ring.skip(max(head, f.ring.head))
	for _, set := range f.index.keys {
		for w := range set {
			f.markLocked(w, missed)
		}
	}
	for _, set := range f.index.spans {
		for w := range set {
			f.markLocked(w, missed)
		}
	}
	f.wakeWaitingLocked()
	return history.Cursor{Revision: f.ring.base}
}

// markLocked tells a watch's stream that the watch may have events from a revision on.
func (f *feed) markLocked(w *watcher, revision int64) {
	if w.latest = f.ring.head; w.pending || w.next > f.ring.head {
		return
	}
	w.pending, w.next = true, max(w.next, revision)
	w.stream.ready = append(w.stream.ready, w)
	w.stream.wake()
}

func (f *feed) wakeWaitingLocked() {
	for s := range f.waiting {
		s.wake()
	}
	clear(f.waiting)
}

// confirm ends the streams that require an owner once the router has given up on finding one.
func (f *feed) confirm(ctx context.Context) {
	requires := func(s *Stream) bool { return s.o.RequireOwner }
	for pause(ctx, confirmEvery) {
		if !f.has(requires) {
			continue
		}
		if _, err := f.hub.source(ctx, f.table, history.Poll{Confirm: true}); api.KindOf(api.CodeOf(err)).Route {
			f.end(err, requires)
		}
	}
}

func (f *feed) has(wanted func(*Stream) bool) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	for s := range f.streams {
		if wanted(s) {
			return true
		}
	}
	return false
}

func (f *feed) end(err error, wanted func(*Stream) bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for s := range f.streams {
		if wanted(s) {
			s.End(err)
		}
	}
}
