package watch

import (
	"cmp"
	"slices"

	"tidal/node/internal/history"
)

// eventBytes is the memory of an event besides its keys and values.
const eventBytes = 160

func sizeOf(events []history.Event) (n int) {
	for i := range events {
		n += events[i].Size() + eventBytes
	}
	return n
}

// search returns the index of the first event of a revision or a later one.
func search(events []history.Event, revision int64) int {
	i, _ := slices.BinarySearchFunc(events, revision, func(e history.Event, r int64) int { return cmp.Compare(e.Row.Modified, r) })
	return i
}

// ring holds a table's latest revisions.
type ring struct {
	// Invariant: events has every event from revision base to head, and base <= head+1. An element is never written
	// again, so a reader may keep a slice without a lock.
	events     []history.Event
	base, head int64
	bytes      int // of events
	dropped    int // bytes that have left events, but not yet its array
}

// add appends the whole revisions up to head, and drops the oldest ones beyond limit.
func (r *ring) add(events []history.Event, head int64, limit int) {
	r.events, r.head = append(r.events, events...), head
	r.bytes += sizeOf(events)
	for r.bytes > limit {
		r.base = r.events[0].Row.Modified + 1
		n := search(r.events, r.base)
		size := sizeOf(r.events[:n])
		r.events, r.bytes, r.dropped = r.events[n:], r.bytes-size, r.dropped+size
	}
	if r.dropped > limit/2 {
		r.events, r.dropped = slices.Clone(r.events), 0
	}
}

// skip empties the ring, and continues it after head.
func (r *ring) skip(head int64) { *r = ring{base: head + 1, head: head} }

// between returns the events of the revisions from first to last, or false if the ring has dropped some.
func (r *ring) between(first, last int64) ([]history.Event, bool) {
	if first < r.base {
		return nil, false
	}
	return r.events[search(r.events, first):search(r.events, last+1)], true
}
