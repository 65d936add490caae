package watch

import (
	"tidal/node/internal/format/history"
)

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
