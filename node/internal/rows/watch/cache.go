package watch

import (
	"slices"
	"sync"
)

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
