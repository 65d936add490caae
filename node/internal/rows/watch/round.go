package watch

import (
	"context"
	"errors"
	"io"
	"slices"

	"tidal/node/internal/format/history"
	"tidal/node/kit/sleep"
)

// round brings a stream's pending watches up to one revision. No watch is sent a later one meanwhile, so progress
// can follow a round however busy the table is.
type round struct {
	open   bool
	last   bool // it began after Finish
	header history.Header
	queue  []*watcher
}

// step does one piece of work, and reports false if there was none.
func (s *Stream) step(ctx context.Context) bool {
	if !s.round.open {
		s.beginRound()
	}
	if len(s.round.queue) == 0 {
		return s.endRound()
	}
	w := s.round.queue[0]
	if s.watchers[w.id] != w || s.serve(ctx, w) {
		s.round.queue = s.round.queue[1:]
	}
	return true
}

func (s *Stream) beginRound() {
	s.round = round{open: true, last: s.finishing.Load()}
	if f := s.feed; f != nil {
		f.mu.Lock()
		defer f.mu.Unlock()
		s.round.header = f.headerLocked()
		s.round.queue = s.ready
		s.ready = nil
	}
}

// serve sends a watch at most one notice, and reports whether its turn in the round is over.
func (s *Stream) serve(ctx context.Context, w *watcher) bool {
	due, err := s.due(w)
	b := batch{through: due.first - 1}
	if err == nil {
		b, err = s.nextBatch(ctx, w, due)
	}
	if errors.Is(err, errRetry) {
		sleep.For(ctx, retryPause)
	} else if err != nil {
		s.fail(w, b.through+1, err)
		return true
	}
	if b.through == due.last {
		b.through = s.round.header.Revision
	}
	if len(b.events) > 0 {
		header := s.round.header
		header.Revision = b.through
		w.active = true
		w.resume = b.events[len(b.events)-1].Row.Modified + 1
		s.outbox = append(s.outbox, Notice{Kind: Events, Watch: w.id, Header: header, Events: b.events})
	}
	return s.advance(w, &b)
}

// due returns the revisions of the round in which a watch may have events, and the error of its scan.
func (s *Stream) due(w *watcher) (revisions, error) {
	s.feed.mu.Lock()
	defer s.feed.mu.Unlock()
	return revisions{w.next, min(w.latest, s.round.header.Revision)}, w.err
}

// advance moves a watch past a batch, and reports whether its turn in the round is over. A watch that is behind the
// ring gets one notice in a round, so that its backlog does not delay the others.
func (s *Stream) advance(w *watcher, b *batch) bool {
	f := s.feed
	f.mu.Lock()
	defer f.mu.Unlock()
	w.next = b.through + 1
	switch {
	case w.next > w.latest:
		delete(f.pending, w)
	case f.findLocked(w, w.next) == nil:
		f.scan.add(w)
	case len(b.events) > 0 && f.ring.base <= w.next && w.next <= s.round.header.Revision:
		return false
	default:
		s.ready = append(s.ready, w)
	}
	return true
}

// endRound sends the progress that is due, and reports whether there is more to do at once.
func (s *Stream) endRound() bool {
	s.round.open = false
	select {
	case <-s.ticks:
		s.tick()
	default:
	}
	if s.round.last {
		defer s.End(io.EOF)
	}
	f := s.feed
	if f == nil {
		return s.round.last
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if s.ticked || s.round.last {
		s.reportWatchesLocked()
	}
	if s.wanted > 0 {
		s.reportStreamLocked()
	}
	moved := s.wanted > 0 && f.ring.newest > s.round.header.Revision
	return len(s.outbox) > 0 || len(s.ready) > 0 || s.round.last || moved
}

// lagsLocked reports whether a watch may have unsent events up to the round's revision.
func (s *Stream) lagsLocked(w *watcher) bool {
	return s.feed.pending.has(w) && w.next <= s.round.header.Revision
}

// startsLater reports whether a watch would resume before its start after progress with the round's revision.
func (s *Stream) startsLater(w *watcher) bool { return w.Start-1 > s.round.header.Revision }

func (s *Stream) reportWatchesLocked() {
	s.ticked = false
	candidates := s.reporting
	if s.round.last {
		candidates = s.watchers
	}
	for _, w := range candidates {
		header := s.round.header
		lags := s.lagsLocked(w)
		if lags {
			header.Revision = w.next - 1
		}
		due := !w.active
		if s.round.last { // programs that have not asked for progress may expect an event in each response
			due = w.Progress || w.resume < s.feed.floor
		}
		if due && (s.o.Backlog || !lags) && !s.startsLater(w) {
			s.outbox = append(s.outbox, Notice{Kind: Progress, Watch: w.id, Header: header})
		}
		w.active = false
	}
}

func (s *Stream) reportStreamLocked() {
	if s.round.header.Revision < s.wanted || s.behind > 0 || slices.ContainsFunc(s.ready, s.lagsLocked) || !s.allStarted() {
		s.feed.waiting[s] = struct{}{}
		return
	}
	s.wanted = 0
	s.outbox = append(s.outbox, Notice{Kind: StreamProgress, Header: s.round.header})
}

// allStarted reports whether no watch starts later. It forgets those that have started, so that it tries each once.
func (s *Stream) allStarted() bool {
	for id, w := range s.future {
		if s.startsLater(w) {
			return false
		}
		delete(s.future, id)
	}
	return true
}
