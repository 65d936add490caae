package watch

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"tidal/node/api"
	"tidal/node/internal/history"
)

// MaxWatches is the number of watches that one node serves.
const MaxWatches = 200_000

const (
	ringBytes     = 8 << 20  // of one feed
	nodeRingBytes = 64 << 20 // of all feeds; they get equal shares
	historyReads  = 4        // at a time, by the watches that have fallen out of their rings
	retryPause    = 100 * time.Millisecond
)

// Table names a table and pins it to its id, so that a watch never continues in a new table of the same name.
type Table struct {
	Name string
	ID   api.TableID // 0: the table that has the name
}

// Source polls the owner of a table. Its errors are *api.Error, unless ctx has ended.
type Source func(ctx context.Context, t Table, p history.Poll) (*history.Answer, error)

// Hub holds a node's feeds. It is safe for concurrent use.
type Hub struct {
	source     Source
	ringBytes  int
	maxWatches int64
	reads      chan struct{} // semaphore of historyReads
	watches    atomic.Int64

	mu    sync.Mutex
	feeds map[api.TableID]*feed
}

// NewHub returns a hub without feeds. A feed runs from a table's first watch until its last stream is closed.
func NewHub(source Source) *Hub {
	return &Hub{
		source: source, ringBytes: ringBytes, maxWatches: MaxWatches,
		reads: make(chan struct{}, historyReads), feeds: map[api.TableID]*feed{},
	}
}

// Watches returns the number of open watches.
func (h *Hub) Watches() int64 { return h.watches.Load() }

// admit counts a new watch, or refuses it.
func (h *Hub) admit() error {
	if h.watches.Add(1) <= h.maxWatches {
		return nil
	}
	h.watches.Add(-1)
	return &api.Error{
		Code: api.CodeTooMany, Message: fmt.Sprintf("this node has too many watches: the limit is %d", h.maxWatches),
		Hint: "watch a prefix instead of many keys, or use another node",
	}
}

// join adds a stream to the feed of a table. A new feed begins after the header's revision.
func (h *Hub) join(ctx context.Context, s *Stream, at history.Header) *feed {
	h.mu.Lock()
	defer h.mu.Unlock()
	f := h.feeds[at.Table]
	if f == nil {
		f = newFeed(h, Table{Name: s.o.Table, ID: at.Table}, at)
		h.feeds[at.Table] = f
		f.start(context.WithoutCancel(ctx))
	}
	f.join(s)
	return f
}

// leave removes a stream from its feed, and stops the feed after its last stream.
func (h *Hub) leave(s *Stream, f *feed) {
	h.mu.Lock()
	last := f.leave(s)
	if last && h.feeds[f.table.ID] == f {
		delete(h.feeds, f.table.ID)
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
	if h.feeds[f.table.ID] == f {
		delete(h.feeds, f.table.ID)
	}
}

// share returns the bytes that each ring may hold.
func (h *Hub) share() int {
	h.mu.Lock()
	defer h.mu.Unlock()
	return min(h.ringBytes, nodeRingBytes/max(len(h.feeds), 1))
}

// permanent reports whether repeating a poll at this node would fail in the same way.
func permanent(err error) bool {
	e := api.AsError(err)
	return e.Outcome() == api.OutcomeDone || e.Code == api.CodeWrongDisk
}

// pause waits for d, and reports false if ctx ends first.
func pause(ctx context.Context, d time.Duration) bool {
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-t.C:
		return true
	case <-ctx.Done():
		return false
	}
}
