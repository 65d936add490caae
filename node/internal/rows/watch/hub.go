package watch

import (
	"context"
	"fmt"
	"math/bits"
	"sync"
	"sync/atomic"
	"time"

	"tidal/node/api"
	"tidal/node/internal/format/history"
	"tidal/node/internal/sys/quota"
	"tidal/node/kit/looking"
)

// maxWatches is the number of watches that a node serves at the nominal memory limit. The share of
// one client is a little over 200,000.
const maxWatches = 270_000

const (
	feedBytes     = 8 << 20  // of one feed's ring and unfinished revisions
	nodeFeedBytes = 64 << 20 // of all feeds; they get equal shares
	cacheBytes    = 32 << 20
	historyReads  = 4 // polls at a time, for the watches that no page serves
	retryPause    = 100 * time.Millisecond
)

// Table names a table and pins it to its id, so that a watch never continues in a new table of the
// same name.
type Table struct {
	Name string
	ID   api.TableID // 0: the table that has the name
}

// Source polls the owner of a table. Its errors are *api.Error, unless ctx has ended.
type Source func(ctx context.Context, t Table, p history.Poll) (*history.Answer, error)

// Hub serves all watches of one node. It keeps one feed for each watched table, which polls the
// table's owner and holds the latest revisions in memory. So a thousand watches of a table share
// one poll.
//
// Each watch gets its events in order and exactly once. It has no queue, and only remembers the
// next revision that it needs. For example, if the feed holds the revisions 900 to 1000, a watch at
// 950 is served from memory. A watch at 500 first catches up through a scan of the table's history,
// which it shares with the other watches that are behind. The feed never waits for a client.
//
// A Hub is safe for concurrent use.
type Hub struct {
	source    Source
	feedBytes int
	slots     chan struct{} // semaphore of historyReads
	cache     cache
	shares    atomic.Int64 // the number of feeds, rounded up to a power of two
	watches   *quota.Pool
	era       atomic.Uint64 // the number of resets; it changes under mu

	mu    sync.Mutex
	feeds map[feedKey]*feed
}

// feedKey identifies a feed. The watches of commands that only look have a feed of their own, because a feed polls with
// the mark of its first watch, and the mark chooses the connection to the owner.
type feedKey struct {
	table     api.TableID
	onlyLooks bool
}

func (f *feed) key() feedKey { return feedKey{table: f.table.ID, onlyLooks: f.onlyLooks} }

// NewHub returns a hub without feeds. A feed runs from a table's first watch until its last stream
// is closed.
func NewHub(source Source) *Hub {
	return &Hub{
		source:    source,
		feedBytes: feedBytes,
		watches:   quota.NewPool(quota.ProcessMemory().Scale(maxWatches)),
		cache:     cache{limit: cacheBytes},
		slots:     make(chan struct{}, historyReads),
		feeds:     map[feedKey]*feed{},
	}
}

// Watches returns the number of open watches.
func (h *Hub) Watches() int64 { return h.watches.Held() }

// Reset ends every watch with Compacted. It must be called before the source answers from another
// cluster, whose tables may have the same ids. It waits for no poll.
func (h *Hub) Reset() {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.era.Add(1)
	for _, f := range h.feeds {
		f.abandon()
	}
	clear(h.feeds)
}

// admit counts a new watch, or refuses it beyond its holder's share.
func (h *Hub) admit(holder quota.Holder) error {
	part := h.watches.For(holder)
	if !part.Try(1) {
		return &api.Error{
			Code:    api.CodeTooMany,
			Message: fmt.Sprintf("this node has too many watches of this client on table %s, and %d in all", holder.Table, h.Watches()),
			Hint:    "watch a prefix instead of many keys, or use another node",
		}
	}
	return nil
}

// dismiss counts watches that have ended.
func (h *Hub) dismiss(holder quota.Holder, watches int) {
	part := h.watches.For(holder)
	part.Add(-watches)
}

// join adds a stream to the feed of a table. A new feed begins after the header's revision. A
// header from before a reset gets a feed that is outdated from the start.
func (h *Hub) join(ctx context.Context, s *Stream, at history.Header, era uint64) *feed {
	h.mu.Lock()
	defer h.mu.Unlock()
	key := feedKey{table: at.Table, onlyLooks: looking.IsMarked(ctx)}
	f := h.feeds[key]
	if f == nil || f.era != era {
		f = newFeed(h, Table{Name: s.o.Table, ID: at.Table}, at)
		f.era = era
		f.onlyLooks = key.onlyLooks
		if !f.outdated() {
			h.feeds[key] = f
			h.divideLocked()
			f.start(context.WithoutCancel(ctx))
		}
	}
	f.join(s)
	return f
}

// leave removes a stream from its feed, and stops the feed after its last stream.
func (h *Hub) leave(s *Stream, f *feed) {
	h.mu.Lock()
	last := f.leave(s)
	if last && h.feeds[f.key()] == f {
		delete(h.feeds, f.key())
		h.divideLocked()
	}
	h.mu.Unlock()
	if last {
		f.stop()
	}
}

// retire keeps new streams from a feed that has failed.
func (h *Hub) retire(f *feed) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.feeds[f.key()] == f {
		delete(h.feeds, f.key())
	}
}

// divideLocked sets the shares after the number of feeds has changed. An idle feed would not notice
// that its share has shrunk, so all are visited. Shares shrink by halves to make that rare.
func (h *Hub) divideLocked() {
	before := h.share()
	h.shares.Store(1 << bits.Len(uint(max(len(h.feeds)-1, 0))))
	if h.share() < before {
		for _, f := range h.feeds {
			f.fit()
		}
	}
}

// share returns the bytes that each feed may hold.
func (h *Hub) share() int { return min(h.feedBytes, nodeFeedBytes/int(max(h.shares.Load(), 1))) }

// permanent reports whether repeating a poll at this node would fail in the same way.
func permanent(err error) bool {
	e := api.AsError(err)
	return e.Outcome() == api.OutcomeDone || e.Code == api.CodeWrongDisk
}

// signal wakes the receiver of a channel with capacity 1, now or at its next wait.
func signal(c chan<- struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}
