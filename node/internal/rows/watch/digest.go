package watch

import (
	"tidal/node/internal/format/history"
)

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
