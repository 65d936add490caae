package watch

import (
	"context"
	"errors"
	"slices"

	"tidal/node/internal/format/history"
	"tidal/node/kit/sleep"
)

// scan reads a table's history for all its watches that no page serves. It passes over the revisions without events of
// a watch, and hands the watch back to its stream at the first one with some. It never waits for a stream.
type scan struct {
	behind map[*watcher]int // with the turn in which each last moved
	turn   int              // counts the pages
	pager  pager
	woken  chan struct{}
}

func (s *scan) add(w *watcher) {
	s.behind[w] = s.turn
	w.group.behind++
	w.stream.behind++
	signal(s.woken)
}

func (s *scan) remove(w *watcher) {
	if _, found := s.behind[w]; !found {
		return
	}
	delete(s.behind, w)
	w.group.behind--
	w.stream.behind--
	if w.stream.behind == 0 { // progress may be due
		w.stream.wake()
	}
}

// plan sets the pager to the next page, and reports false if no watch is behind. Every other page is for the watch
// that is furthest behind, which thus collects the others on its way. The rest are for the watch that has waited
// longest, so that a short backlog does not wait for a long one.
func (s *scan) plan() bool {
	s.turn++
	s.pager = pager{}
	var first *watcher
	for w := range s.behind {
		if first == nil {
			first = w
			s.pager.span = w.Span
		}
		if s.precedes(w, first) {
			first = w
		}
		s.pager.scope = scope{hull(s.pager.span, w.Span), s.pager.previous || w.Previous}
	}
	if first == nil {
		return false
	}
	s.pager.first = first.group
	s.pager.next = history.Cursor{Revision: first.next}
	return true
}

func (s *scan) precedes(a, b *watcher) bool {
	if s.turn%2 == 0 && s.behind[a] != s.behind[b] {
		return s.behind[a] < s.behind[b]
	}
	return a.next < b.next
}

// catchUp runs the scan until ctx ends.
func (f *feed) catchUp(ctx context.Context) {
	for ctx.Err() == nil {
		p, ok := f.planScan()
		if ok {
			f.scanPage(ctx, p)
			continue
		}
		select {
		case <-f.scan.woken:
		case <-ctx.Done():
		}
	}
}

func (f *feed) planScan() (history.Poll, bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	ok := f.scan.plan()
	return f.scan.pager.poll(), ok
}

// scanPage polls until it has a whole revision, or fails.
func (f *feed) scanPage(ctx context.Context, p history.Poll) {
	for {
		a, err := f.read(ctx, p)
		if errors.Is(err, errRetry) {
			sleep.For(ctx, retryPause)
			return
		}
		if err != nil {
			f.failScan(p.From.Revision, err)
			return
		}
		if !f.receiveScan(p, a) {
			return
		}
		p.From = a.Next
	}
}

// receiveScan publishes the whole revisions of an answer. It reports whether the scan's page needs another poll.
func (f *feed) receiveScan(p history.Poll, a *history.Answer) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	if p.From != f.scan.pager.next { // the pager had to restart
		return false
	}
	pages := f.scan.pager.add(&f.index, a, f.hub.share()/2)
	f.fitLocked()
	// The first page is the one that the scan came for, so the cache must keep it longest.
	for _, page := range slices.Backward(pages) {
		f.hub.cache.add(f, page)
	}
	for _, page := range pages {
		for w := range f.scan.behind {
			if page.serves(w, w.next) {
				f.passLocked(w, page)
			}
		}
	}
	return len(pages) == 0
}

// passLocked moves a watch that is behind up to its first event in a page.
func (f *feed) passLocked(w *watcher, p *page) {
	w.next = p.firstChange(w)
	f.scan.behind[w] = f.scan.turn
	switch {
	case w.next > w.latest:
		f.scan.remove(w)
		delete(f.pending, w)
	case f.findLocked(w, w.next) != nil:
		f.scan.remove(w)
		w.stream.readyLocked(w)
	}
}

// failScan gives an error to the watches that need a revision, or an earlier one.
func (f *feed) failScan(revision int64, err error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for w := range f.scan.behind {
		if w.next <= revision {
			w.err = err
			f.scan.remove(w)
			w.stream.readyLocked(w)
		}
	}
}
