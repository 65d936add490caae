package watch

import (
	"context"
	"fmt"
	"io"
	"slices"

	"tidal/node/api"
	"tidal/node/internal/history"
)

// noticeBytes is the size of events after which a notice ends with its revision.
const noticeBytes = 1 << 20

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
		s.round.header = history.Header{Table: f.table.ID, Term: f.term, Revision: f.ring.head}
		s.round.queue, s.ready = s.ready, nil
	}
}

// serve sends a watch at most one notice, and reports whether its turn in the round is over.
func (s *Stream) serve(ctx context.Context, w *watcher) bool {
	f, last := s.feed, s.round.header.Revision
	f.mu.Lock()
	events, inRing := f.ring.between(w.next, last)
	f.mu.Unlock()
	through := last
	if !inRing {
		var ok bool
		if events, through, ok = s.readHistory(ctx, w); !ok {
			return true
		}
	}
	events, through = w.choose(events, through)
	if len(events) > 0 {
		header := s.round.header
		header.Revision, w.active = through, true
		s.outbox = append(s.outbox, Notice{Kind: Events, Watch: w.id, Header: header, Events: events})
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	w.next = through + 1
	if inRing && through < last {
		return false
	}
	if w.pending = w.latest > through; w.pending {
		s.ready = append(s.ready, w)
	}
	return true
}

// choose returns the watch's events among those up to a revision, and the revision that it got to.
func (w *watcher) choose(events []history.Event, through int64) ([]history.Event, int64) {
	var chosen []history.Event
	size, single := 0, w.Span.Single()
	for i := range events {
		row := &events[i].Row
		if size >= noticeBytes && row.Modified > chosen[len(chosen)-1].Row.Modified {
			return chosen, row.Modified - 1
		}
		// Most events are those of other watches, so they are skipped by the cheapest test, and without a copy.
		if single && row.Key != w.Span.From || !w.Span.Contains(row.Key) {
			continue
		}
		e := events[i]
		if e.Deleted && w.NoDeletes || !e.Deleted && w.NoPuts {
			continue
		}
		if !w.Previous {
			e.Previous = nil
		} else if e.Previous != nil && e.Previous.Modified == e.Row.Modified {
			e.Previous = rowBefore(events[:i], e.Row.Key)
		}
		chosen, size = append(chosen, e), size+e.Size()
	}
	return chosen, through
}

// rowBefore returns the row that the last of the events of a key replaced. A transaction can put a key and then delete
// it; no reader has seen the row in between, so the delete's previous row is that of the put, as in etcd.
func rowBefore(events []history.Event, key string) *history.Row {
	for _, e := range slices.Backward(events) {
		if e.Row.Key == key {
			return e.Previous
		}
	}
	return nil
}

// readHistory returns whole revisions for a watch that is behind the ring, up to the round's. It reports false if
// the watch or the stream has ended. While the table has no owner it returns no revision, after a pause.
func (s *Stream) readHistory(ctx context.Context, w *watcher) (events []history.Event, through int64, ok bool) {
	select {
	case s.hub.reads <- struct{}{}:
		defer func() { <-s.hub.reads }()
	case <-ctx.Done():
		return nil, w.next - 1, true
	}
	from, size := history.Cursor{Revision: w.next}, 0
	for {
		a, err := s.hub.source(ctx, s.feed.table, history.Poll{From: from, Span: w.Span, Previous: w.Previous})
		switch {
		case err != nil && permanent(err):
			s.End(err)
			return nil, 0, false
		case err != nil, !a.Lost && !from.Before(a.Next): // a new owner may not have applied the revision yet
			pause(ctx, retryPause)
			return nil, w.next - 1, true
		case a.Lost:
			s.remove(w, Notice{Kind: Compacted, Floor: a.Floor})
			return nil, 0, false
		}
		events, from = append(events, a.Events...), a.Next
		if from.Revision > w.next {
			through = min(from.Revision-1, s.round.header.Revision)
			return events[:search(events, through+1)], through, true
		}
		if size += sizeOf(a.Events); size > history.MaxAnswer {
			s.remove(w, Notice{Kind: Cancelled, Err: &api.Error{
				Code: api.CodeTooLarge, Hint: "watch fewer keys, or without previous values",
				Message: fmt.Sprintf("the events of revision %d are too large: the limit is %d bytes", w.next, history.MaxAnswer),
			}})
			return nil, 0, false
		}
	}
}

// endRound sends the progress that is due, and reports whether there is more to do at once.
func (s *Stream) endRound() bool {
	s.round.open = false
	select {
	case <-s.ticks:
		s.ticked = true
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
	moved := s.wanted > 0 && f.ring.head > s.round.header.Revision
	return len(s.outbox) > 0 || len(s.ready) > 0 || s.round.last || moved
}

// reachedLocked reports whether progress may name the round's revision to a watch: it has been sent everything up to
// there, and would not resume before its start.
func (s *Stream) reachedLocked(w *watcher) bool {
	revision := s.round.header.Revision
	return (!w.pending || w.next > revision) && w.Start-1 <= revision
}

func (s *Stream) reportWatchesLocked() {
	s.ticked = false
	for _, w := range s.watchers {
		header := s.round.header
		behind := s.o.Backlog && w.pending && w.next <= header.Revision
		if behind {
			header.Revision = w.next - 1
		}
		if (s.round.last || w.Progress && !w.active) && (behind || s.reachedLocked(w)) {
			s.outbox = append(s.outbox, Notice{Kind: Progress, Watch: w.id, Header: header})
		}
		w.active = false
	}
}

func (s *Stream) reportStreamLocked() {
	reached := s.round.header.Revision >= s.wanted
	for _, w := range s.watchers {
		reached = reached && s.reachedLocked(w)
	}
	if !reached {
		s.feed.waiting[s] = struct{}{}
		return
	}
	s.wanted = 0
	s.outbox = append(s.outbox, Notice{Kind: StreamProgress, Header: s.round.header})
}
