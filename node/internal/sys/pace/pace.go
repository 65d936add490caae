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
	idleAfter   = 2 * time.Second       // without a Wait, the copy counts as ended
	maxBurst    = 10 * time.Millisecond // unused time that a copy may make up for

	baselineLeast = 100              // requests that a p99 needs
	baselineKept  = 400              // requests below which the baseline does not age
	bestKept      = 10 * time.Minute // age at which the lowest p99 is forgotten
	halfLife      = 5 * time.Second  // of a request in the baseline
)

// Limiter paces the copies of one node. Its methods may be called from any goroutine.
type Limiter struct {
	highest int64 // bytes a second

	mu struct {
		sync.Mutex
		baseline histogram     // latency of requests outside of copies
		usual    time.Duration // p99 before the copy; 0: no baseline
		rate     int64         // bytes a second
		next     time.Time     // earliest time for more bytes

		adjusted time.Time
		recent   tally // since adjusted
	}
}

// tally counts requests by their latency, relative to the usual p99.
type tally struct {
	requests int
	slow     int // over 1.5 times, which leaves a margin to the goal of a p99 below twice the usual
}

func (t *tally) add(took, usual time.Duration) {
	t.requests++
	if usual > 0 && took > usual*3/2 {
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

// Observe records the latency of a client's request that ended at now.
func (l *Limiter) Observe(now time.Time, took time.Duration) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.idleLocked(now) {
		l.mu.baseline.add(now, took)
		return
	}
	l.mu.recent.add(took, l.mu.usual)
}

// Rate returns the current limit in bytes a second, or 0 if nothing is being copied.
func (l *Limiter) Rate() int64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.idleLocked(time.Now()) {
		return 0
	}
	return l.mu.rate
}

// Wait blocks until so many more bytes may be copied, or ctx ends.
func (l *Limiter) Wait(ctx context.Context, bytes int) error {
	delay := l.reserve(time.Now(), bytes)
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

func (l *Limiter) idleLocked(now time.Time) bool { return now.Sub(l.mu.next) > idleAfter }

// reserve books the time that the bytes take, and returns the delay until it begins.
func (l *Limiter) reserve(now time.Time, bytes int) time.Duration {
	l.mu.Lock()
	defer l.mu.Unlock()
	m := &l.mu
	switch {
	case l.idleLocked(now):
		m.rate = l.highest
		m.usual = m.baseline.usual(now)
		if m.usual > 0 {
			m.rate = l.lowest()
		}
		m.adjusted = now
		m.recent = tally{}
	case now.Sub(m.adjusted) >= adjustEvery:
		m.rate = l.nextRate(m.rate, m.recent)
		m.adjusted = now
		m.recent = tally{}
	}
	delay := max(m.next.Sub(now), -maxBurst)
	m.next = now.Add(delay + time.Duration(int64(bytes)*int64(time.Second)/m.rate))
	return delay
}

// lowest returns the rate that a copy always keeps. It restores redundancy, so it has to end however busy the node is:
// by default 6 GB take about four and a half minutes.
func (l *Limiter) lowest() int64 { return l.highest / 3 }

// nextRate returns the rate that follows an interval with those requests. Requests that a copy slows down wait for a
// processor rather than for the disk, so their delay follows the rate at once.
func (l *Limiter) nextRate(rate int64, t tally) int64 {
	switch {
	case t.requests == 0:
		return l.highest
	case 100*t.slow > t.requests:
		return max(rate-rate/4, l.lowest())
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
