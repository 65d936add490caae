package watch

import (
	"cmp"
	"slices"
	"sync"
)

// ringPageEvents is the number of events up to which a ring merges pages, so that a watch has few to search.
const ringPageEvents = 512

// ring holds a table's latest revisions.
type ring struct {
	// Invariant: the pages have the revisions from base to newest without a gap, and base <= newest+1.
	pages        []*page
	base, newest int64
	bytes        int
}

// add appends the page that follows newest. Pages are dropped whole, so a merged one is a small part of the limit.
func (r *ring) add(p *page, limit int) {
	r.newest = p.newest
	r.bytes += p.bytes
	if len(r.pages) > 0 {
		last := r.pages[len(r.pages)-1]
		small := len(last.events)+len(p.events) <= ringPageEvents && last.bytes+p.bytes <= limit/8
		if small && last.scope == p.scope && last.digest == nil && p.digest == nil {
			// Readers of last do not see what is appended to its array.
			p = &page{scope: p.scope, base: last.base, newest: p.newest, events: append(last.events, p.events...), bytes: last.bytes + p.bytes}
			r.pages = r.pages[:len(r.pages)-1]
		}
	}
	r.pages = append(r.pages, p)
}

// trim drops the oldest pages beyond limit.
func (r *ring) trim(limit int) {
	for len(r.pages) > 0 && r.bytes > limit {
		r.base = r.pages[0].newest + 1
		r.bytes -= r.pages[0].bytes
		r.pages[0] = nil
		r.pages = r.pages[1:]
	}
}

// skip empties the ring, and continues it after newest.
func (r *ring) skip(newest int64) { *r = ring{base: newest + 1, newest: newest} }

// find returns the page that serves a watch at a revision, or nil.
func (r *ring) find(w *watcher, revision int64) *page {
	i, _ := slices.BinarySearchFunc(r.pages, revision, func(p *page, r int64) int { return cmp.Compare(p.newest, r) })
	if i < len(r.pages) && r.pages[i].serves(w, revision) {
		return r.pages[i]
	}
	return nil
}

// cachePages is the number of pages that a cache holds, however small they are.
const cachePages = 64

// cache holds a node's latest pages that are in no ring, so that the watches that are behind can share them.
type cache struct {
	limit int // bytes; the newest page stays even if it is larger

	mu      sync.Mutex
	entries []cached // the oldest first
}

type cached struct {
	feed *feed
	page *page
}

func (c *cache) add(f *feed, p *page) {
	c.mu.Lock()
	defer c.mu.Unlock()
	keep := len(c.entries)
	size := p.bytes
	for ; keep > 0 && len(c.entries)-keep+1 < cachePages; keep-- {
		size += c.entries[keep-1].page.bytes
		if size > c.limit {
			break
		}
	}
	c.entries = append(slices.Delete(c.entries, 0, keep), cached{f, p})
}

// find returns a page that serves a watch of a feed at a revision, or nil.
func (c *cache) find(f *feed, w *watcher, revision int64) *page {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, e := range slices.Backward(c.entries) {
		if e.feed == f && e.page.serves(w, revision) {
			return e.page
		}
	}
	return nil
}

func (c *cache) drop(f *feed) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.entries = slices.DeleteFunc(c.entries, func(e cached) bool { return e.feed == f })
}
