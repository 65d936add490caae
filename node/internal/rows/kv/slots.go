package kv

import (
	"context"
	"fmt"
	"sync"
	"time"

	"golang.org/x/sync/semaphore"

	"tidal/node/api"
	"tidal/node/internal/sys/trace"
)

const (
	// slotBytes is the amount of a table's large requests that a node reads and works on at a time. An owner replicates no
	// more at a time, so the excess would be buffered and forwarded only to be refused.
	slotBytes = 6 << 20

	// A slot lapses, so that slow clients and requests that wait for something else do not exclude the others.
	// The times are generous for large bodies: one that lapses only because the node is busy admits more work, which makes
	// the next one lapse.
	slotArrival       = 250 * time.Millisecond // until the body has arrived
	slotArrivalPerMiB = 125 * time.Millisecond
	slotWork          = 2 * time.Second // afterwards
	slotWorkPerMiB    = 500 * time.Millisecond
)

// slots queues the large requests of each table before their bodies are read.
type slots struct {
	mu     sync.Mutex
	tables map[string]*tableSlots // of the tables with a slot that is held or awaited
}

type tableSlots struct {
	free  *semaphore.Weighted
	users int // requests that hold a slot or wait; slots.mu guards it
}

// Slot is the permission to read a large body. The methods of a nil Slot do nothing.
type Slot struct {
	lapse *time.Timer
	work  time.Duration // from the body's arrival to the lapse
	free  func()
}

// AwaitSlot waits, in order of arrival, until the node may read a large body for a table. The body stays in its client
// meanwhile. After the given time it returns too-many-requests.
func (s *Service) AwaitSlot(ctx context.Context, table string, bytes int, wait time.Duration) (*Slot, error) {
	queue, weight := s.slots.join(table), int64(min(bytes, slotBytes))
	if !queue.acquire(ctx, weight, wait) {
		s.slots.leave(table)
		if ctx.Err() != nil {
			return nil, ctx.Err()
		}
		return nil, &api.Error{
			Code:       api.CodeTooMany,
			Message:    fmt.Sprintf("too many large requests to this table are in progress: this one has waited %v for its turn", wait),
			Hint:       "the request had no effect: retry it later, and send fewer at a time",
			RetryAfter: time.Second,
		}
	}
	free := sync.OnceFunc(func() {
		queue.free.Release(weight)
		s.slots.leave(table)
	})
	mebibytes := bytes >> 20
	lapse := time.AfterFunc(slotArrival+time.Duration(mebibytes)*slotArrivalPerMiB, free)
	return &Slot{lapse: lapse, work: slotWork + time.Duration(mebibytes)*slotWorkPerMiB, free: free}, nil
}

func (s *slots) join(table string) *tableSlots {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.tables == nil {
		s.tables = map[string]*tableSlots{}
	}
	queue := s.tables[table]
	if queue == nil {
		queue = &tableSlots{free: semaphore.NewWeighted(slotBytes)}
		s.tables[table] = queue
	}
	queue.users++
	return queue
}

func (s *slots) leave(table string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	queue := s.tables[table]
	queue.users--
	if queue.users == 0 {
		delete(s.tables, table)
	}
}

func (t *tableSlots) acquire(ctx context.Context, weight int64, wait time.Duration) bool {
	if t.free.TryAcquire(weight) {
		return true
	}
	request := trace.From(ctx)
	stage := request.Enter(trace.Queue)
	defer request.Enter(stage)
	ctx, cancel := context.WithTimeout(ctx, wait)
	defer cancel()
	return t.free.Acquire(ctx, weight) == nil
}

// Arrived reports that the body is read.
func (s *Slot) Arrived() {
	if s != nil && s.lapse.Stop() {
		s.lapse.Reset(s.work)
	}
}

// Release passes the slot on, unless it has lapsed. It may be called again.
func (s *Slot) Release() {
	if s != nil {
		s.lapse.Stop()
		s.free()
	}
}
