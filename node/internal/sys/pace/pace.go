package pace

import (
	"context"
	"sync"
	"time"

	"tidal/node/api"
)

const (
	defaultRate = 64 << 20 // bytes a second
	raiseShare  = 32       // one step up, as a fraction of the highest rate

	adjustEvery = time.Second
	idleAfter   = 2 * time.Second       // without further bytes, the copy counts as ended
	maxBurst    = 10 * time.Millisecond // unused time that a copy may make up for

	// giveWayFor is the pause of a copy before each of its parts, while an urgent copy takes the same direction. The
	// copy must not stand still, because both of its ends would give it up.
	giveWayFor = 100 * time.Millisecond

	baselineLeast = 100              // requests that a p99 needs
	baselineKept  = 400              // requests below which the baseline does not age
	bestKept      = 10 * time.Minute // age at which the lowest p99 is forgotten
	halfLife      = 5 * time.Second  // of a request in the baseline
)

// Priority says how long a copy may take.
type Priority uint8

const (
	// Unhurried copies empty a live node that is being removed. They have no deadline, and leave the most room for clients.
	Unhurried Priority = iota
	// Optional copies improve the layout, for example by filling a new node, which the cluster may need soon.
	Optional
	// Planned copies are those that an operator has asked for one by one, or that add a replica.
	Planned
	// Urgent copies restore a table's redundancy. Other copies in the same direction give way to them.
	Urgent
)

// Limiter paces the copies of one node. Sending and receiving have a budget each, so that a node which does both delays
// neither of its peers. Its methods may be called from any goroutine.
type Limiter struct {
	highest int64 // bytes a second

	mu struct {
		sync.Mutex
		baseline           histogram     // latency of requests outside of copies
		usual              time.Duration // p99 before the copy; 0: no baseline
		requested          time.Time     // end of the last request
		sending, receiving budget
	}
}

// budget is the pace of one direction.
type budget struct {
	rate     int64     // bytes a second
	next     time.Time // earliest time for more bytes
	urgentAt time.Time // time of the last urgent bytes

	adjusted time.Time
	recent   tally // since adjusted
}

func (b *budget) isIdle(now time.Time) bool { return now.Sub(b.next) > idleAfter }

// tally counts requests by their latency, relative to the usual p99.
type tally struct {
	requests int
	slow     int // over 1.5 times, which leaves a margin to the goal of a p99 below twice the usual
}

// add counts a request. Without a usual p99, nothing shows that the copy has spared the request, so it counts as slow.
// That is the case on a new node, which receives copies from its start.
func (t *tally) add(took, usual time.Duration) {
	t.requests++
	if usual == 0 || took > usual*3/2 {
		t.slow++
	}
}

// New returns a Limiter with a highest rate in bytes a second; 0: 64 MiB.
func New(rate int64) *Limiter {
	if rate == 0 {
		rate = defaultRate
	}
	return &Limiter{highest: rate}
}

// Observe records the latency of a client's request that ended at now. Another node may have forwarded it.
func (l *Limiter) Observe(now time.Time, took time.Duration) {
	l.mu.Lock()
	defer l.mu.Unlock()

	l.mu.requested = now
	if l.idleLocked(now) {
		l.mu.baseline.add(now, took)
		return
	}

	l.mu.sending.recent.add(took, l.mu.usual)
	l.mu.receiving.recent.add(took, l.mu.usual)
}

// Rate returns the current limit in bytes a second, or 0 if nothing is being copied. If the node both sends and
// receives, that is the sum of the two limits.
func (l *Limiter) Rate() int64 {
	l.mu.Lock()
	defer l.mu.Unlock()

	var sum int64
	for _, direction := range []*budget{&l.mu.sending, &l.mu.receiving} {
		if !direction.isIdle(time.Now()) {
			sum += direction.rate
		}
	}

	return sum
}

// WaitToSend blocks until so many more bytes may be sent, or ctx ends.
func (l *Limiter) WaitToSend(ctx context.Context, priority Priority, bytes int) error {
	return waitFor(ctx, l.reserve(&l.mu.sending, priority, bytes))
}

// WaitToReceive blocks until so many more bytes may be received, or ctx ends.
func (l *Limiter) WaitToReceive(ctx context.Context, priority Priority, bytes int) error {
	return waitFor(ctx, l.reserve(&l.mu.receiving, priority, bytes))
}

func waitFor(ctx context.Context, delay time.Duration) error {
	if delay <= 0 {
		return nil
	}

	select {
	case <-time.After(delay):
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

func (l *Limiter) idleLocked(now time.Time) bool {
	return l.mu.sending.isIdle(now) && l.mu.receiving.isIdle(now)
}

// reserve books the time that the bytes take in one direction, and returns the delay until they may pass.
func (l *Limiter) reserve(direction *budget, priority Priority, bytes int) time.Duration {
	l.mu.Lock()
	defer l.mu.Unlock()
	now := time.Now()

	l.adjustLocked(direction, now)
	direction.rate = max(direction.rate, l.lowestLocked(priority, direction, now))

	delay := max(direction.next.Sub(now), -maxBurst)
	direction.next = now.Add(delay + time.Duration(int64(bytes)*int64(time.Second)/direction.rate))

	if priority == Urgent {
		direction.urgentAt = now
	} else if now.Sub(direction.urgentAt) < giveWayFor {
		delay = max(delay, giveWayFor)
	}

	return delay
}

// adjustLocked sets the rate of a direction when a copy begins, and then once for each interval.
func (l *Limiter) adjustLocked(direction *budget, now time.Time) {
	if l.idleLocked(now) {
		l.mu.usual = l.mu.baseline.usual(now)
	}

	hasClients := l.mu.usual > 0 || now.Sub(l.mu.requested) < adjustEvery
	switch {
	case direction.isIdle(now) && hasClients:
		direction.rate = l.lowestLocked(Optional, direction, now)
	case direction.isIdle(now):
		direction.rate = l.highest
	case now.Sub(direction.adjusted) >= adjustEvery:
		direction.rate = l.nextRate(direction.rate, direction.recent)
	default:
		return
	}

	direction.adjusted = now
	direction.recent = tally{}
}

// lowestLocked returns the rate that a copy always keeps, because it has to end however busy the node is. By default, 6 GB
// take seven minutes if the copy is optional, and otherwise four and a half.
//
// A node that both sends and receives burdens its clients twice, as all remaining nodes do during a removal. Its unhurried
// and its planned copies may therefore slow down further. Optional copies do not, because a growth would take a third longer.
func (l *Limiter) lowestLocked(priority Priority, direction *budget, now time.Time) int64 {
	opposite := &l.mu.sending
	if direction == opposite {
		opposite = &l.mu.receiving
	}

	copiesBothWays := !opposite.isIdle(now)
	switch {
	case priority == Unhurried && copiesBothWays:
		return l.highest * 7 / 64
	case priority == Unhurried || priority == Optional:
		return l.highest * 7 / 32
	case priority == Planned && copiesBothWays:
		return l.highest / 4
	}

	return l.highest / 3
}

// nextRate returns the rate that follows an interval with those requests. Requests that a copy slows down wait for a
// processor rather than for the disk, so their delay follows the rate at once.
func (l *Limiter) nextRate(rate int64, t tally) int64 {
	switch {
	case t.requests == 0:
		return l.highest
	case 100*t.slow > t.requests:
		return rate - rate/4
	}
	return min(rate+l.highest/raiseShare, l.highest)
}

// histogram counts latencies, with more weight on recent ones.
type histogram struct {
	buckets [api.RequestBuckets]float32
	total   float32
	halved  time.Time

	best   time.Duration // lowest p99 at a halving
	bestAt time.Time
}

func (h *histogram) add(now time.Time, took time.Duration) {
	h.buckets[api.BucketOf(took.Microseconds())]++
	h.total++
	if h.total < baselineKept || now.Sub(h.halved) < halfLife {
		return
	}
	if p := h.p99(); p <= h.usual(now) {
		h.best = p
		h.bestAt = now
	}
	h.total = h.total / 2
	h.halved = now
	for i := range h.buckets {
		h.buckets[i] /= 2
	}
}

// usual returns the lowest recent p99. The current one may be raised by a stall, or by a copy between other nodes.
func (h *histogram) usual(now time.Time) time.Duration {
	if now.Sub(h.bestAt) > bestKept {
		return h.p99()
	}
	return min(h.best, h.p99())
}

// p99 returns the 99th percentile, or 0 if there are too few samples.
func (h *histogram) p99() time.Duration {
	if h.total < baselineLeast {
		return 0
	}
	i := len(h.buckets) - 1
	for above := h.buckets[i]; i > 0 && 100*above <= h.total; above += h.buckets[i] {
		i--
	}
	return time.Duration(api.BucketEnd(i)) * time.Microsecond
}
