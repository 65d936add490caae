package answer

import (
	"log/slog"
	"runtime"
	"sync"
	"time"

	"tidal/node/internal/sys/quota"
)

// FreeBytes is the size up to which an answer needs no room. It is part of the cost of any request, and so no flood
// delays the answer to a put or a renewal.
const FreeBytes = 4 << 10

// rowBytes is the memory of a row or a lease in an answer, besides its encoding.
const rowBytes = 128

// Options configure a Budget.
type Options struct {
	Node   string
	Memory quota.Memory
	Meter  *quota.Meter // may be nil
	Log    *slog.Logger // may be nil
	// Turns is the number of answers that are read or encoded at a time; 0: one less than the processors, but at least 1.
	Turns int
	// NoRoom and NoTurns inject faults for tests: no answer waits for room, or for a turn.
	NoRoom, NoTurns bool
}

// Budget is the room and the turns of a node's answers. It is safe for concurrent use.
type Budget struct {
	o Options

	mu sync.Mutex
	// Answers of very different sizes have separate pools, so that none waits for a far larger one.
	pools    [3]pool
	turns    turns
	sweeper  *time.Timer // nil unless reservations wait for room
	warnedAt time.Time
	cuts     int64
}

// New returns a Budget.
func New(o Options) *Budget {
	const mib = 1 << 20
	if o.Turns == 0 {
		o.Turns = max(runtime.GOMAXPROCS(0)-1, 1) // one is left to the raft loop
	}
	if o.Log == nil {
		o.Log = slog.New(slog.DiscardHandler)
	}
	return &Budget{
		o: o,
		// The largest answer leaves room in its pool for another table.
		pools: [...]pool{newPool(2*mib, 64*mib), newPool(32*mib, 128*mib), newPool(256*mib, 384*mib)},
		turns: turns{free: o.Turns, tables: map[string]*turnQueue{}},
	}
}

// poolFor returns the pool for a size, and the size as that pool counts it.
func (b *Budget) poolFor(bytes int) (*pool, int) {
	for i := range b.pools {
		if p := &b.pools[i]; bytes <= p.largest {
			return p, bytes
		}
	}
	p := &b.pools[len(b.pools)-1]
	return p, p.largest
}

// Usage is the state of a Budget.
type Usage struct {
	Bytes        int64 // held by answers
	Waiting      int   // answers that wait for room or for a turn
	Disconnected int64 // clients so far that did not read
}

// Usage returns the budget's state.
func (b *Budget) Usage() Usage {
	b.mu.Lock()
	defer b.mu.Unlock()
	u := Usage{Disconnected: b.cuts}
	for i := range b.pools {
		u.Bytes += int64(b.pools[i].used)
		for _, s := range b.pools[i].waiting {
			u.Waiting += len(s.queue)
		}
	}
	for _, q := range b.turns.order {
		u.Waiting += len(q.fresh) + len(q.begun)
	}
	return u
}
