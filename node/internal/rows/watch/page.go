package watch

import (
	"bytes"
	"cmp"
	"iter"
	"slices"
	"sync"

	"tidal/node/internal/format/history"
)

const (
	eventBytes = 160 // the memory of an event besides its keys and values
	fewEvents  = 32  // trying this many is cheaper than a search by key
)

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

// appendCopies appends events with values of their own. Those of an answer share its buffer, which one small event
// would keep in memory.
func appendCopies(dst []history.Event, events ...history.Event) []history.Event {
	for _, e := range events {
		e.Row.Value = bytes.Clone(e.Row.Value)
		if e.Previous != nil {
			e.Previous = new(*e.Previous)
			e.Previous.Value = bytes.Clone(e.Previous.Value)
		}
		dst = append(dst, e)
	}
	return dst
}

// scope describes the changes that a poll asks for.
type scope struct {
	span     history.Span
	previous bool
}

func (s scope) includes(w *watcher) bool {
	return (s.previous || !w.Previous) && hull(s.span, w.Span) == s.span
}

// page is the events of a scope in the revisions from base to newest. It never changes, so it is read without a lock.
type page struct {
	scope

	base, newest int64
	events       []history.Event
	bytes        int
	digest       *digest // nil unless the page is one large revision, of which it has only some events

	sorting sync.Once
	byKey   []int // indexes of events
}

// newPage takes ownership of the events.
func newPage(s scope, base, newest int64, events []history.Event) *page {
	if s.previous {
		skipUnseenRows(events)
	}
	return &page{scope: s, base: base, newest: newest, events: events, bytes: sizeOf(events)}
}

// skipUnseenRows corrects the previous row of a delete whose transaction has put the key before. No reader has seen the
// row in between, so the previous row is that of the put, as in etcd.
func skipUnseenRows(events []history.Event) {
	replaced := map[string]*history.Row{}
	for i := range events {
		e := &events[i]
		if !e.Deleted {
			replaced[e.Row.Key] = e.Previous
		} else if e.Previous != nil && e.Previous.Modified == e.Row.Modified {
			e.Previous = replaced[e.Row.Key]
		}
	}
}

// serves reports whether the page has the watch's events of a revision, or tells it to read them for itself.
func (p *page) serves(w *watcher, revision int64) bool {
	return p.base <= revision && revision <= p.newest && p.includes(w) && (p.digest == nil || p.digest.serves(w))
}

// omitted returns the size of the watch's events if the page leaves it to read them for itself, or else 0.
func (p *page) omitted(w *watcher) int {
	if p.digest == nil {
		return 0
	}
	return p.digest.omitted(w)
}

// firstChange returns the revision of the next event of a watch that the page serves, or the one after the page.
func (p *page) firstChange(w *watcher) int64 {
	if p.omitted(w) > 0 {
		return p.base
	}
	for e := range p.find(w.Span, w.next, p.newest) {
		return e.Row.Modified
	}
	return p.newest + 1
}

// find iterates over the events of a span in the revisions from first to last, in order.
func (p *page) find(span history.Span, first, last int64) iter.Seq[*history.Event] {
	return func(yield func(*history.Event) bool) {
		lo := search(p.events, first)
		hi := search(p.events, last+1)
		indexes, sparse := p.lookUp(span, hi-lo)
		if sparse {
			for _, i := range indexes {
				if lo <= i && i < hi && !yield(&p.events[i]) {
					return
				}
			}
			return
		}
		for i := lo; i < hi; i++ {
			if span.Contains(p.events[i].Row.Key) && !yield(&p.events[i]) {
				return
			}
		}
	}
}

// lookUp returns the indexes of a span's events in order, or false if it is cheaper to try n events.
func (p *page) lookUp(span history.Span, n int) ([]int, bool) {
	if n <= fewEvents {
		return nil, false
	}
	p.sorting.Do(p.sortByKey)
	compare := func(i int, key string) int { return cmp.Compare(p.events[i].Row.Key, key) }
	from, _ := slices.BinarySearchFunc(p.byKey, span.From, compare)
	indexes := p.byKey[from:]
	if span.To != "" {
		to, _ := slices.BinarySearchFunc(indexes, span.To, compare)
		indexes = indexes[:to]
	}
	if len(indexes) > n/4 {
		return nil, false
	}
	return slices.Sorted(slices.Values(indexes)), true
}

func (p *page) sortByKey() {
	p.byKey = make([]int, len(p.events))
	for i := range p.byKey {
		p.byKey[i] = i
	}
	slices.SortFunc(p.byKey, func(a, b int) int { return cmp.Compare(p.events[a].Row.Key, p.events[b].Row.Key) })
}
