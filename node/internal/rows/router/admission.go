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
	"tidal/node/internal/sys/quota"
)

// Budgets of the requests in progress at a node, in bytes. Each is a second or two of work on a small machine, so an
// admitted request ends well within api.Patience.
const (
	smallBudget = 16 << 20 // of reads, and again of small writes
	bulkBudget  = 32 << 20

	requestCost = 4 << 10 // a request costs about as much processor time as this many bytes
	largestRead = 2 << 20 // that a budget counts, so that a table with raised limits cannot take all of it

	pacedFrom      = 64 * requestCost // use of a budget from which small requests pass the turnstile
	perRound       = 8                // requests that it admits, for each processor
	queuedRounds   = 2                // rounds for which one table's requests may be queued there
	bodiesPerRound = 2                // likewise for large bodies
	maxDelay       = 2 * time.Second  // longest wait at the turnstile

	congestedFrom = 250 * time.Millisecond // average latency of small requests at which large writes give way
	congestedBulk = 2 << 20                // their budget meanwhile
	congestedKept = 10 * time.Second       // for Router.Congested; congestion comes in waves
)

// maxPolls is the number of polls that a node has open at other nodes. Each takes a call of a connection between them.
const maxPolls = 8 << 10

// admission refuses the requests that a node could not finish in time. Reads, small writes and large writes have
// separate budgets, so that a flood of one kind does not exclude the others.
type admission struct {
	reads, writes, bulk *budget
	bodies              *pace.Turnstile // for reading a part of a large body
}

// budget counts one kind of requests. The last request can exceed it.
type budget struct {
	kind      string
	turnstile *pace.Turnstile // nil for large writes, which take their turns in Admit
	limit     int64
	meter     *quota.Meter
	yieldsTo  []*budget // budgets whose congestion lowers the limit
	closed    atomic.Bool
	used      atomic.Int64
	latency   atomic.Int64 // moving average in nanoseconds

	congestedAt atomic.Pointer[time.Time] // last answer during a congestion

	mu       sync.Mutex
	byHolder map[quota.Holder]int64
	byTable  map[string]int64
	queues   map[queueKey]*queue
}

// queue is a semaphore of a table's requests that may wait at the turnstile. The others wait here, so that a flood does
// not stand before the requests of other tables, or of admins.
type queue struct {
	users int // the budget's lock guards it
	slots chan struct{}
}

type queueKey struct {
	table string
	admin bool
}

// ticket is one request's part of a budget.
type ticket struct {
	budget *budget
	holder quota.Holder
	cost   int64
	held   bool
}

func holderOf(req *api.Request) quota.Holder {
	return quota.Holder{Client: req.Principal, Table: req.Table}
}

func newBudget(kind string, limit int64, meter *quota.Meter) *budget {
	return &budget{kind: kind, limit: limit, meter: meter, byHolder: map[quota.Holder]int64{}, byTable: map[string]int64{}, queues: map[queueKey]*queue{}}
}

func newAdmission(brake func() bool, meter *quota.Meter) *admission {
	a := &admission{
		bodies: pace.NewTurnstile(bodiesPerRound, brake),
		reads:  newBudget("reads", smallBudget, meter),
		writes: newBudget("writes", smallBudget, meter),
		bulk:   newBudget("large writes", bulkBudget, meter),
	}
	a.reads.turnstile = pace.NewTurnstile(perRound, brake)
	a.writes.turnstile = pace.NewTurnstile(perRound, brake)
	a.bulk.yieldsTo = []*budget{a.reads, a.writes}
	return a
}

// ticket returns a ticket that is not held yet.
func (a *admission) ticket(op api.Op, holder quota.Holder, bytes int) ticket {
	b := a.reads
	switch {
	case op.Writes() && bytes >= quota.LargeWrite:
		b = a.bulk
	case op.Writes():
		b = a.writes
	default:
		bytes = min(bytes, largestRead)
	}
	return ticket{budget: b, holder: holder, cost: int64(bytes) + requestCost}
}

// take holds the ticket, unless its holder or its table has its share. A table counts half: the clients of a stuck table
// together leave room for other tables, and a single client leaves room in its table. The request's own size does not
// count, because small requests would starve large ones.
func (t *ticket) take() bool {
	b := t.budget
	b.mu.Lock()
	defer b.mu.Unlock()
	t.held = quota.Fits(max(b.byHolder[t.holder], b.byTable[t.holder.Table]/2), b.free(t.holder.Client)-1)
	if t.held {
		b.addLocked(t.holder, t.cost)
	}
	return t.held
}

func (b *budget) addLocked(holder quota.Holder, cost int64) {
	b.used.Add(cost)
	addTo(b.byHolder, holder, cost)
	addTo(b.byTable, holder.Table, cost)
}

func addTo[K comparable](sums map[K]int64, key K, amount int64) {
	if sum := sums[key] + amount; sum != 0 {
		sums[key] = sum
	} else {
		delete(sums, key)
	}
}

// join returns a queue, which exists until its last user calls leave.
func (b *budget) join(key queueKey) *queue {
	b.mu.Lock()
	defer b.mu.Unlock()
	q := b.queues[key]
	if q == nil {
		q = &queue{slots: make(chan struct{}, queuedRounds*perRound*runtime.GOMAXPROCS(0))}
		b.queues[key] = q
	}
	q.users++
	return q
}

func (b *budget) leave(key queueKey, q *queue) {
	b.mu.Lock()
	defer b.mu.Unlock()
	q.users--
	if q.users == 0 {
		delete(b.queues, key)
	}
}

// free returns the unused bytes of the budget. A congested node admits few large writes: it would parse and forward
// them only for the owner to refuse most, and they would delay the small requests on the same connection.
func (b *budget) free(client api.Principal) int64 {
	switch {
	case b.closed.Load():
		return 0
	case slices.ContainsFunc(b.yieldsTo, (*budget).congested):
		return congestedBulk - b.used.Load()
	}
	return quota.Limit(b.limit, client) - b.used.Load()
}

func (b *budget) congested() bool {
	return b.used.Load() >= pacedFrom && time.Duration(b.latency.Load()) >= congestedFrom
}

// refusal asks the client to wait for the average latency, after which the requests in progress are done.
func (b *budget) refusal(node string) error {
	b.meter.Refused(quota.Admission)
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
	crowded := b.turnstile != nil && (b.used.Load() >= pacedFrom || b.turnstile.InUse())
	if crowded && !t.pass(ctx) {
		return b.refusal(node)
	}
	if !t.take() {
		return b.refusal(node)
	}
	return nil
}

// pass waits for the request's turn at the turnstile, and reports false after maxDelay.
func (t *ticket) pass(ctx context.Context) bool {
	key := queueKey{t.holder.Table, t.holder.Client.Role == api.RoleAdmin}
	q := t.budget.join(key)
	defer t.budget.leave(key, q)
	end := time.Now().Add(maxDelay)
	select {
	case q.slots <- struct{}{}:
	default:
		t.budget.meter.Delayed(quota.Admission)
		select {
		case q.slots <- struct{}{}:
		case <-time.After(maxDelay):
			return false
		case <-ctx.Done():
			return false
		}
	}
	defer func() { <-q.slots }()
	return t.budget.turnstile.Pass(ctx, time.Until(end))
}

// release returns the share, if it is held.
func (t *ticket) release() {
	if t.held {
		t.budget.mu.Lock()
		defer t.budget.mu.Unlock()
		t.budget.addLocked(t.holder, -t.cost)
		t.held = false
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

// HasRequests reports whether any request of this node's clients is in progress or waits for an owner.
func (r *Router) HasRequests() bool {
	smallOnes := r.entering.reads.used.Load() + r.entering.writes.used.Load()
	return smallOnes > 0 || r.HasLargeWrites() || r.Waiting() > 0
}

// HasLargeWrites reports whether a large write of this node's clients is in progress.
func (r *Router) HasLargeWrites() bool { return r.entering.bulk.used.Load() > 0 }

// Admit returns the error with which Do would refuse a write of that size, or nil. It lets the server refuse a
// write before its body is read.
func (r *Router) Admit(h quota.Holder, bytes int) error {
	t := r.entering.ticket(api.OpBatch, h, bytes)
	t.cost = 0 // it only asks
	if t.take() {
		return nil
	}
	err := t.budget.refusal(r.o.Node)
	r.o.Observe(Event{Op: api.OpBatch, Table: h.Table, Client: h.Client.Name, Code: api.CodeOf(err)})
	return err
}

// PaceBody waits before a further part of a large body is read. A hundred bodies that are read at once would delay
// heartbeats, and every step of other requests.
func (r *Router) PaceBody() {
	r.entering.bodies.Pass(context.Background(), maxDelay) //nolint:forbidigo // a Read has no context, and the wait is short
}

// RefusalCodes returns the codes that a roll's gate counts as refusals.
func RefusalCodes() []api.Code {
	return []api.Code{
		api.CodeStaleOwner, api.CodeNoOwner, api.CodeOwnerUnreachable, api.CodeOutcomeUnknown, api.CodeBehind,
		api.CodeTooMany, api.CodeNotReady, api.CodeDiskFull,
	}
}
