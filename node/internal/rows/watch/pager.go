package watch

import "tidal/node/internal/format/history"

// pager turns the answers of successive polls, which may end within a revision, into pages.
type pager struct {
	scope

	next  history.Cursor // where the next poll begins
	first *group         // see sieve.add

	// The revision that the last answer ended in is in partial, or in sieve once it has outgrown that.
	partial []history.Event
	bytes   int // of partial
	sieve   *sieve
}

func (r *pager) poll() history.Poll {
	return history.Poll{From: r.next, Span: r.span, Previous: r.previous}
}

// held returns the bytes of the events that wait for the end of their revision.
func (r *pager) held() int {
	if r.sieve != nil {
		return r.sieve.bytes
	}
	return r.bytes
}

// restart drops the unfinished revision, and continues at the start of one.
func (r *pager) restart(revision int64) {
	*r = pager{scope: r.scope, first: r.first, next: history.Cursor{Revision: revision}}
}

// add takes the answer to poll, and returns the pages that it completes. It holds at most limit bytes afterwards.
func (r *pager) add(x *index, a *history.Answer, limit int) (pages []*page) {
	events := a.Events
	base := r.next.Revision
	if r.sieve != nil && a.Next.Revision > base {
		n := search(events, base+1)
		r.sift(x, events[:n], limit)
		pages = append(pages, r.sieve.page(r.scope, base))
		events = events[n:]
		base = base + 1
		r.sieve = nil
	}
	if a.Next.Revision > base {
		n := search(events, a.Next.Revision)
		whole := appendCopies(r.partial, events[:n]...)
		pages = append(pages, newPage(r.scope, base, a.Next.Revision-1, whole))
		events = events[n:]
		r.partial = nil
		r.bytes = 0
	}
	r.next = a.Next
	r.hold(x, events, limit)
	return pages
}

// hold takes events of the unfinished revision.
func (r *pager) hold(x *index, events []history.Event, limit int) {
	size := r.bytes + sizeOf(events)
	if r.sieve == nil && size <= limit {
		r.partial = appendCopies(r.partial, events...)
		r.bytes = size
		return
	}
	if r.sieve == nil {
		r.sieve = &sieve{serial: x.serial, parts: map[*group]part{}}
		r.sift(x, r.partial, limit)
		r.partial = nil
		r.bytes = 0
	}
	r.sift(x, events, limit)
}

func (r *pager) sift(x *index, events []history.Event, limit int) {
	for i := range events {
		r.sieve.add(x, &events[i], r.first, limit)
	}
}

// partBytes is the memory of a part in a digest.
const partBytes = 100

// digest tells how much each watched span has of a revision that is too large to keep.
type digest struct {
	serial uint64                // of the newest group that was matched against all the events
	parts  map[history.Span]part // of those groups, if they have events
}

// part describes the events of one span in a large revision. One that is neither large nor kept is left to the scan.
type part struct {
	bytes    int
	previous int  // of bytes, those of previous rows
	large    bool // each watch reads the events for itself
	dropped  bool // the page lacks some of the events
}

// touches reports whether a group may have events in the revision.
func (d *digest) touches(g *group) bool {
	_, found := d.parts[g.span]
	return found || g.serial > d.serial
}

func (d *digest) serves(w *watcher) bool {
	p, found := d.parts[w.Span]
	if !found {
		return w.group.serial <= d.serial
	}
	return p.large || !p.dropped
}

func (d *digest) omitted(w *watcher) int {
	p := d.parts[w.Span]
	switch {
	case !p.large:
		return 0
	case w.Previous:
		return p.bytes
	}
	return p.bytes - p.previous
}

// sieve makes a digest of a revision as its events stream past. It keeps those of spans that have few, up to a limit:
// otherwise thousands of watches of single keys would each search the revision for their one event.
type sieve struct {
	serial uint64
	parts  map[*group]part
	events []history.Event
	bytes  int // of events
}

// add matches an event against the index. The events of first are kept before those of other groups. If first is not
// nil, the sieve works for the scan, and keeps events only for watches that are behind.
func (s *sieve) add(x *index, e *history.Event, first *group, limit int) {
	size := e.Size() + eventBytes
	small := limit / 16
	keep := false
	bare := history.Event{Row: e.Row}
	x.root.match(e.Row.Key, func(g *group) {
		if g.serial > s.serial {
			return
		}
		p := s.parts[g]
		p.bytes += size
		p.previous += e.Size() - bare.Size()
		p.large = p.large || p.bytes > small
		wanted := g == first || ((first == nil || g.behind > 0) && s.bytes+size <= limit-small)
		p.dropped = p.dropped || p.large || !wanted
		keep = keep || !p.dropped
		s.parts[g] = p
	})
	if keep {
		s.events = appendCopies(s.events, *e)
		s.bytes += size
	}
}

// page returns the page of the revision, after its last event.
func (s *sieve) page(of scope, revision int64) *page {
	p := newPage(of, revision, revision, s.events)
	p.digest = &digest{serial: s.serial, parts: map[history.Span]part{}}
	for g, part := range s.parts {
		if len(g.watchers) > 0 { // a group that has left the index has missed events
			p.digest.parts[g.span] = part
			p.bytes += partBytes
		}
	}
	return p
}
