package watch

import (
	"cmp"
	"context"
	"sync"
	"sync/atomic"
	"time"

	"tidal/node/api"
	"tidal/node/internal/format/history"
	"tidal/node/kit/progress"
	"tidal/node/kit/sleep"
)

const (
	// pollTimeout ends a feed's poll that has found no owner. A cut-off owner steps down, so its polls fail too.
	// It does not end a poll whose answer is arriving over a slow link.
	pollTimeout = history.PollWait + time.Second
	// confirmTimeout is the further time without an owner after which the streams that require one end.
	confirmTimeout = 2 * time.Second
)

// watcher is an open watch.
type watcher struct {
	Watch

	id     ID
	stream *Stream
	group  *group

	// Only its stream uses these.
	active bool  // it got events since the last periodic progress
	resume int64 // the revision at which its client would resume, unless it gets progress

	// The feed's lock guards the rest.
	// Invariant: the watch has been sent all its events before next. Unless it is pending, it has no event from next
	// to the ring's newest revision. A pending watch either waits for the scan, or is in its stream's ready list or round, and
	// only that holder changes next.
	next   int64
	latest int64 // the watch has no event after this revision, up to the ring's newest revision
	err    error // why the scan cannot read next

	pendingAt time.Time // when it last became pending
}

// feed follows one table.
type feed struct {
	hub     *Hub
	table   Table
	era     uint64 // of the hub, when the feed began
	cancel  context.CancelFunc
	wg      sync.WaitGroup
	failing atomic.Bool   // the last poll has failed, so the table probably has no owner
	turn    chan struct{} // held by the stream that polls for itself

	onlyLooks bool // Its watches are those of commands that only look.

	mu      sync.Mutex
	ring    ring
	pager   pager // of the revisions after the ring
	scan    scan
	term    uint64 // highest term of an answer
	floor   int64  // highest floor of an answer
	index   index
	pending watchers
	streams map[*Stream]struct{}
	waiting map[*Stream]struct{} // streams to wake at the next revision, whatever its keys
}

func newFeed(h *Hub, t Table, at history.Header) *feed {
	f := &feed{
		hub: h, table: t, cancel: func() {}, turn: make(chan struct{}, 1), term: at.Term, index: newIndex(), pending: watchers{},
		scan:    scan{behind: map[*watcher]int{}, woken: make(chan struct{}, 1)},
		streams: map[*Stream]struct{}{}, waiting: map[*Stream]struct{}{},
	}
	f.ring.skip(at.Revision)
	f.pager.restart(f.ring.base)
	return f
}

func (f *feed) start(ctx context.Context) {
	ctx, f.cancel = context.WithCancel(ctx)
	f.wg.Go(func() { f.follow(ctx) })
	f.wg.Go(func() { f.catchUp(ctx) })
}

func (f *feed) stop() {
	f.cancel()
	f.wg.Wait()
	f.hub.cache.drop(f)
}

func (f *feed) outdated() bool { return f.era != f.hub.era.Load() }

// abandon ends the polls of an outdated feed, and wakes its streams so that they leave it.
func (f *feed) abandon() {
	f.cancel()
	f.mu.Lock()
	defer f.mu.Unlock()
	for s := range f.streams {
		s.wake()
	}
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
	delete(f.streams, s)
	delete(f.waiting, s)
	return len(f.streams) == 0
}

// add begins to mark a watch, and has it search the revisions that the feed has passed.
func (f *feed) add(w *watcher) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.index.add(w)
	w.stream.open++
	f.markLocked(w, w.next, f.ring.newest)
}

func (f *feed) remove(w *watcher) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.scan.remove(w)
	f.index.remove(w)
	w.stream.open--
	delete(f.pending, w)
}

func (f *feed) header() history.Header {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.headerLocked()
}

func (f *feed) headerLocked() history.Header {
	return history.Header{Table: f.table.ID, Term: f.term, Revision: f.ring.newest}
}

// follow polls the owner until ctx ends or the table is gone.
func (f *feed) follow(ctx context.Context) {
	for ctx.Err() == nil {
		p := f.nextPoll()
		a, err := f.pollWithin(ctx, p, pollTimeout)
		f.failing.Store(err != nil)
		switch {
		case f.outdated():
			return
		case err == nil && (a.Lost || !a.Next.Before(p.From)):
			f.receive(p, a)
		case err != nil && permanent(err):
			f.hub.retire(f)
			f.end(err, func(*Stream) bool { return true })
			return
		default:
			f.confirm(ctx, err)
			sleep.For(ctx, retryPause)
		}
	}
}

func (f *feed) pollWithin(ctx context.Context, p history.Poll, timeout time.Duration) (*history.Answer, error) {
	limited, cancel := progress.WithTimeout(ctx, timeout)
	defer cancel()
	a, err := f.hub.source(limited, f.table, p)
	if err != nil && limited.Err() != nil && !api.KindOf(api.CodeOf(err)).Route {
		return nil, &api.Error{Code: api.CodeNoOwner, Message: "no owner of table " + f.table.Name + " has answered in time"}
	}
	return a, err
}

func (f *feed) nextPoll() history.Poll {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.pager.next.N == 0 {
		f.pager.previous = f.index.previous > 0
	}
	p := f.pager.poll()
	p.Wait = !f.failing.Load() // streams wait for the news that the owner is back
	return p
}

// receive publishes the whole revisions of an answer.
func (f *feed) receive(p history.Poll, a *history.Answer) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.term = max(f.term, a.Term)
	f.floor = max(f.floor, a.Floor)
	switch {
	case a.Lost:
		f.skipLocked(a.Revision)
	case p.From == f.pager.next: // unless the pager had to restart meanwhile
		for _, page := range f.pager.add(&f.index, a, f.hub.share()/2) {
			f.publishLocked(page)
		}
		f.fitLocked()
	}
}

// publishLocked adds a page to the ring, and marks the watches whose keys it changes.
func (f *feed) publishLocked(p *page) {
	f.ring.add(p, f.hub.share())
	if p.bytes > f.hub.share()/2 { // the ring may drop it before any stream has seen it
		f.hub.cache.add(f, p)
	}
	for g, changed := range f.changedLocked(p) {
		for w := range g.watchers {
			f.markLocked(w, changed.first, changed.last)
		}
	}
	f.wakeWaitingLocked()
}

// revisions is a range of revisions.
type revisions struct{ first, last int64 }

// changedLocked returns the groups that may have events in a page, and in which revisions.
func (f *feed) changedLocked(p *page) map[*group]revisions {
	changed := map[*group]revisions{}
	if p.digest != nil {
		for _, g := range f.index.groups {
			if p.digest.touches(g) {
				changed[g] = revisions{p.base, p.newest}
			}
		}
		return changed
	}
	for i := range p.events {
		row := &p.events[i].Row
		f.index.root.match(row.Key, func(g *group) {
			changed[g] = revisions{cmp.Or(changed[g].first, row.Modified), row.Modified}
		})
	}
	return changed
}

// fit drops events until the feed is within its share of the node's memory.
func (f *feed) fit() {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.fitLocked()
}

func (f *feed) fitLocked() {
	share := f.hub.share()
	held := 0
	for _, r := range []*pager{&f.pager, &f.scan.pager} {
		if r.held() > share/2 {
			r.restart(r.next.Revision)
		}
		held += r.held()
	}
	f.ring.trim(share - held)
}

// skipLocked continues the feed after a revision without the events up to it. Every watch looks for them in the
// owner's history.
func (f *feed) skipLocked(newest int64) {
	missed := f.ring.newest + 1
	f.ring.skip(max(newest, f.ring.newest))
	f.pager.restart(f.ring.base)
	for _, g := range f.index.groups {
		for w := range g.watchers {
			f.markLocked(w, missed, f.ring.newest)
		}
	}
	f.wakeWaitingLocked()
}

// markLocked tells a watch's stream that the watch may have events in the revisions from first to last.
func (f *feed) markLocked(w *watcher, first, last int64) {
	if last < max(w.next, first) {
		return
	}
	w.latest = last
	if f.pending.has(w) {
		return
	}
	w.next = max(w.next, first)
	f.pending[w] = struct{}{}
	w.pendingAt = time.Now()
	w.stream.readyLocked(w)
}

// find returns a page that serves a watch at a revision, or nil.
func (f *feed) find(w *watcher, revision int64) *page {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.findLocked(w, revision)
}

func (f *feed) findLocked(w *watcher, revision int64) *page {
	if p := f.ring.find(w, revision); p != nil {
		return p
	}
	return f.hub.cache.find(f, w, revision)
}

func (f *feed) wakeWaitingLocked() {
	for s := range f.waiting {
		s.wake()
	}
	clear(f.waiting)
}

// confirm ends the streams that require an owner, if a poll has found none and a second look agrees. It asks only
// then, because a confirmation wakes the table's raft group.
func (f *feed) confirm(ctx context.Context, failure error) {
	requires := func(s *Stream) bool { return s.o.RequireOwner }
	if !api.KindOf(api.CodeOf(failure)).Route || !f.has(requires) {
		return
	}
	_, err := f.pollWithin(ctx, history.Poll{Confirm: true}, confirmTimeout)
	if api.KindOf(api.CodeOf(err)).Route && !f.outdated() {
		f.end(err, requires)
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
