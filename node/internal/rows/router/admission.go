package router

import (
	"context"
	"fmt"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"tidal/node/api"
	"tidal/node/internal/sys/pace"
)

// Budgets of the requests in progress at a node, in bytes. Each is a second or two of work on a small machine, so an
// admitted request ends well within api.Patience.
const (
	readBudget  = 16 << 20
	writeBudget = 16 << 20
	bulkBudget  = 32 << 20

	bulkBytes   = 32 << 10 // size from which a write is a large one
	requestCost = 4 << 10  // a request costs about as much processor time as this many bytes
	tableShare  = 3        // a table may use this multiple of the budget that is still free
	largestRead = 2 << 20  // that a budget counts, so that a table with raised limits cannot take all of it

	pacedFrom      = 64 * requestCost // use of a budget from which small requests pass the turnstile
	perRound       = 8                // requests that it admits, for each processor
	queuedRounds   = 2                // rounds for which one table's requests may be queued there
	bodiesPerRound = 2                // likewise for large bodies
	maxDelay       = 2 * time.Second  // longest wait at the turnstile

	congestedFrom = 250 * time.Millisecond // average latency of small requests at which large writes give way
	congestedBulk = 2 << 20                // their budget meanwhile
	congestedKept = 10 * time.Second       // for Router.Congested; congestion comes in waves
)

// admission refuses the requests that a node could not finish in time. Reads, small writes and large writes have
// separate budgets, so that a flood of one kind does not exclude the others.
type admission struct {
	reads, writes, bulk budget
	bodies              *pace.Turnstile // for reading a part of a large body
}

// budget counts one kind of requests. Concurrent requests can exceed it slightly.
type budget struct {
	kind      string
	turnstile *pace.Turnstile // nil for large writes, which take their turns in Admit
	limit     int64
	queued    int       // size of each share.queue
	yieldsTo  []*budget // budgets whose congestion lowers the limit
	closed    atomic.Bool
	used      atomic.Int64
	latency   atomic.Int64 // moving average in nanoseconds

	congestedAt atomic.Pointer[time.Time] // last answer during a congestion

	mu     sync.Mutex
	tables map[string]*share // of the tables with requests in progress
}

// share is the part of a budget that one table uses.
type share struct {
	users int // tickets that hold it or wait; the budget's lock guards it
	used  atomic.Int64
	// queue is a semaphore of the requests that may wait at the turnstile. The others wait here, so that a flood does
	// not stand before the requests of other tables.
	queue chan struct{}
}

// ticket is one request's share of a budget.
type ticket struct {
	budget *budget
	name   string // of the table
	table  *share // nil unless the ticket is held, or waits
	cost   int64
}

func newAdmission(brake func() bool) *admission {
	queued := queuedRounds * perRound * runtime.GOMAXPROCS(0)
	a := &admission{
		bodies: pace.NewTurnstile(bodiesPerRound, brake),
		reads:  budget{kind: "reads", limit: readBudget, queued: queued, turnstile: pace.NewTurnstile(perRound, brake)},
		writes: budget{kind: "writes", limit: writeBudget, queued: queued, turnstile: pace.NewTurnstile(perRound, brake)},
		bulk:   budget{kind: "large writes", limit: bulkBudget},
	}
	a.bulk.yieldsTo = []*budget{&a.reads, &a.writes}
	return a
}

// ticket returns a ticket that is not held yet.
func (a *admission) ticket(op api.Op, table string, bytes int) ticket {
	b := &a.reads
	switch {
	case op.Writes() && bytes >= bulkBytes:
		b = &a.bulk
	case op.Writes():
		b = &a.writes
	default:
		bytes = min(bytes, largestRead)
	}
	return ticket{budget: b, name: table, cost: int64(bytes) + requestCost}
}

// join gives the ticket its table's share, until leave.
func (t *ticket) join() {
	b := t.budget
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.tables == nil {
		b.tables = map[string]*share{}
	}
	t.table = b.tables[t.name]
	if t.table == nil {
		t.table = &share{queue: make(chan struct{}, b.queued)}
		b.tables[t.name] = t.table
	}
	t.table.users++
}

func (t *ticket) leave() {
	b := t.budget
	b.mu.Lock()
	defer b.mu.Unlock()
	t.table.users--
	if t.table.users == 0 {
		delete(b.tables, t.name)
	}
	t.table = nil
}

// check returns too-many-requests if the budget has no room for the ticket's table. A busy or stuck table leaves room
// for the others. The request's own size does not count, because small requests would starve large ones.
func (t *ticket) check(node string) error {
	b := t.budget
	if t.table.used.Load() < tableShare*b.free() {
		return nil
	}
	return b.refusal(node)
}

// free returns the unused bytes of the budget. A congested node admits few large writes: it would parse and forward
// them only for the owner to refuse most, and they would delay the small requests on the same connection.
func (b *budget) free() int64 {
	switch {
	case b.closed.Load():
		return 0
	case slices.ContainsFunc(b.yieldsTo, (*budget).congested):
		return congestedBulk - b.used.Load()
	}
	return b.limit - b.used.Load()
}

func (b *budget) congested() bool {
	return b.used.Load() >= pacedFrom && time.Duration(b.latency.Load()) >= congestedFrom
}

// refusal asks the client to wait for the average latency, after which the requests in progress are done.
func (b *budget) refusal(node string) error {
	if b.closed.Load() {
		return &api.Error{
			Code:       api.CodeTooMany,
			Message:    fmt.Sprintf("node %s restarts while it is overloaded, and takes no %s meanwhile", node, b.kind),
			Hint:       "the request had no effect: retry it at another node, or later",
			RetryAfter: retryAfter,
		}
	}
	took := time.Duration(b.latency.Load())
	return &api.Error{
		Code:       api.CodeTooMany,
		Message:    fmt.Sprintf("node %s is overloaded: it has too many %s in progress, and they take %v", node, b.kind, took.Round(time.Millisecond)),
		Hint:       "the request had no effect: retry it later, and send fewer at a time",
		RetryAfter: max(took, retryAfter),
	}
}

// hold waits for processor time and takes the share, or returns too-many-requests.
func (t *ticket) hold(ctx context.Context, node string) error {
	b := t.budget
	t.join()
	crowded := b.turnstile != nil && (b.used.Load() >= pacedFrom || b.turnstile.InUse())
	if crowded && !t.pass(ctx) {
		t.leave()
		return b.refusal(node)
	}
	if err := t.check(node); err != nil {
		t.leave()
		return err
	}
	t.budget.used.Add(t.cost)
	t.table.used.Add(t.cost)
	return nil
}

// pass waits for the request's turn at the turnstile, and reports false after maxDelay.
func (t *ticket) pass(ctx context.Context) bool {
	end := time.Now().Add(maxDelay)
	select {
	case t.table.queue <- struct{}{}:
	default:
		select {
		case t.table.queue <- struct{}{}:
		case <-time.After(maxDelay):
			return false
		case <-ctx.Done():
			return false
		}
	}
	defer func() { <-t.table.queue }()
	return t.budget.turnstile.Pass(ctx, time.Until(end))
}

// release returns the share, if it is held.
func (t *ticket) release() {
	if t.table != nil {
		t.budget.used.Add(-t.cost)
		t.table.used.Add(-t.cost)
		t.leave()
	}
}

// observe adds a successful request to the average latency.
func (b *budget) observe(took time.Duration) {
	b.latency.Add((int64(took) - b.latency.Load()) / 8)
	if b.congested() {
		b.congestedAt.Store(new(time.Now()))
	}
}

// Congested reports whether the small requests of this node's clients have recently been both many and slow.
func (r *Router) Congested() bool {
	return slices.ContainsFunc(r.entering.bulk.yieldsTo, func(b *budget) bool {
		at := b.congestedAt.Load()
		return at != nil && time.Since(*at) < congestedKept
	})
}

// RefuseLargeWrites makes the router refuse the large writes of this node's clients from now on.
func (r *Router) RefuseLargeWrites() { r.entering.bulk.closed.Store(true) }

// Admit returns the error with which Do would refuse a request of that size, or nil. It lets the server refuse a
// write before its body is read.
func (r *Router) Admit(op api.Op, table string, bytes int) error {
	t := r.entering.ticket(op, table, bytes)
	t.join()
	defer t.leave()
	err := t.check(r.o.Node)
	if err != nil {
		r.o.Observe(Event{Op: op, Table: table, Code: api.CodeOf(err)})
	}
	return err
}

// PaceBody waits before a further part of a large body is read. A hundred bodies that are read at once would delay
// heartbeats, and every step of other requests.
func (r *Router) PaceBody() {
	r.entering.bodies.Pass(context.Background(), maxDelay) //nolint:forbidigo // a Read has no context, and the wait is short
}
