package answer

import (
	"errors"
	"fmt"
	"log/slog"
	"math"
	"runtime"
	"slices"
	"sync"
	"time"

	"tidal/node/api"
	"tidal/node/internal/sys/quota"
)

// FreeBytes is the size up to which an answer needs no memory. It is part of the cost of any request, and so no flood
// delays the answer to a put or a renewal.
const FreeBytes = 4 << 10

// rowBytes is the memory of a row or a lease in an answer, besides its encoding.
const rowBytes = 128

const (
	// budgetBytes is the memory of the answers at the nominal memory limit.
	budgetBytes = 384 << 20
	// Answers of up to smallBytes have a reserve besides, so that they never wait for larger ones.
	smallBytes = 2 << 20
	// portions divides the budget. The reserve and the streams' backlog have the size of one portion each.
	portions = 8
)

// Options configure a Budget.
type Options struct {
	Node   string
	Memory quota.Memory
	Meter  *quota.Meter // may be nil
	Log    *slog.Logger // may be nil
	// Revoked reports whether a client has lost its right to read a table. It must not block, and may be nil.
	Revoked func(quota.Holder) bool
	// Turns is the number of answers that are read or encoded at a time; 0: one less than the processors, but at least 1.
	Turns int
	// NoRoom and NoTurns inject faults for tests: no answer waits for memory, or for a time slice.
	NoRoom, NoTurns bool
}

// Budget is the memory and the time slices of a node's answers. It is safe for concurrent use.
type Budget struct {
	o       Options
	largest int // see Largest

	mu        sync.Mutex
	shared    pool // for answers of any size
	reserve   pool // for small answers that shared does not take at once
	backlog   pool // see Backlog
	scheduler scheduler
	sweeper   *time.Timer // nil unless reservations wait for memory
	warnedAt  time.Time
	cuts      int64
}

// New returns a Budget.
func New(o Options) *Budget {
	if o.Turns == 0 {
		o.Turns = max(runtime.GOMAXPROCS(0)-1, 1) // one is left to the raft loop
	}
	if o.Log == nil {
		o.Log = slog.New(slog.DiscardHandler)
	}
	limit := int(min(o.Memory.Scale(budgetBytes), math.MaxInt/2))
	return &Budget{
		o: o, shared: newPool(limit), reserve: newPool(limit / portions), backlog: newPool(limit / portions),
		scheduler: scheduler{free: o.Turns, holders: map[quota.Holder]*runQueue{}},
		largest:   largestAnswer(o.Memory),
	}
}

// counted returns the memory that an answer of a size reserves. Its cap lets the largest answer fit into any budget, and
// leaves a third to other holders.
func (b *Budget) counted(bytes int) int { return min(bytes, b.shared.limit/3*2) }

// Backlog reserves memory for answers of up to FreeBytes that pile up on a client's connection. It returns nil if the
// client has used up its share.
func (b *Budget) Backlog(client api.Principal, bytes int) *Reservation {
	r := b.Reserve(quota.Holder{Client: client})
	b.mu.Lock()
	defer b.mu.Unlock()
	if !b.backlog.admits(r, bytes) {
		b.o.Meter.Refused(quota.Answers)
		return nil
	}
	b.backlog.hold(r, bytes)
	return r
}

// Usage is the state of a Budget.
type Usage struct {
	Bytes        int64 // held by answers
	Waiting      int   // answers that wait for memory or for a time slice
	Disconnected int64 // clients so far that did not read
}

// Usage returns the budget's state.
func (b *Budget) Usage() Usage {
	b.mu.Lock()
	defer b.mu.Unlock()
	u := Usage{Bytes: int64(b.shared.used + b.reserve.used), Disconnected: b.cuts}
	for _, s := range slices.Concat(b.shared.waiting, b.reserve.waiting) {
		u.Waiting += len(s.queue)
	}
	for _, q := range b.scheduler.order {
		u.Waiting += len(q.fresh) + len(q.begun)
	}
	return u
}

const (
	// baseMemory is the memory of a small node's caches and buffers, whatever it answers.
	baseMemory = 128 << 20
	// answerCopies is the number of forms that an answer has in memory at once: its rows, its
	// encoding between the layers of a node, and its encoding for the client.
	answerCopies = 3
	// alwaysAllowed is above the largest page and the largest value, so that pages work under any limit.
	alwaysAllowed = 32 << 20
)

// ErrTooLarge is part of the error for an answer that the memory limit of the process does not allow.
var ErrTooLarge = errors.New("the answer exceeds the memory limit")

// largestAnswer returns the size of the largest answer under a memory limit. For example, a
// container of 512 MiB has a heap of 460 MiB, which allows 110 MiB. With 2 GiB the result is above
// the fixed limits of package history.
func largestAnswer(memory quota.Memory) int {
	if memory == 0 {
		return math.MaxInt
	}
	fitting := (int64(memory) - baseMemory) / answerCopies
	return int(min(max(fitting, alwaysAllowed), math.MaxInt))
}

// Largest returns the size in bytes of the largest answer that the memory limit allows.
func (b *Budget) Largest() int { return b.largest }

// CheckSize refuses an answer that could exhaust the memory of the process. Call it before that
// memory is allocated. The code is too-large, because no client repeats that at the next node.
func (r *Reservation) CheckSize(bytes int) error {
	if r == nil || bytes <= r.budget.largest {
		return nil
	}
	return errors.Join(&api.Error{
		Code: api.CodeTooLarge,
		Message: fmt.Sprintf("the answer has more than %d MiB, which is the most that the memory limit of %q allows",
			r.budget.largest>>20, r.budget.o.Node),
		Hint: "read the range in pages, with a limit on the number of rows",
	}, ErrTooLarge)
}
