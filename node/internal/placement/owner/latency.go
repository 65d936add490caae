package owner

import (
	"math/bits"
	"sync"
	"time"

	"tidal/node/api"
)

const (
	// latencySpan is the length of one histogram window. A p99 covers the current and the previous one.
	latencySpan = 5 * time.Second
	// maxHistograms limits the tables whose write latency is tracked at a time. Each takes 1.2 KiB.
	maxHistograms = 1024
	// bucketsPerDoubling gives a precision of 12 %. The finer buckets of api.BucketOf would take 2.5 times
	// the memory and scan time, for every table.
	bucketsPerDoubling = 8
	minExponent        = 5 // the first bucket starts at 2^5 µs, and also counts shorter times
	numBuckets         = (24 - minExponent) * bucketsPerDoubling
)

// histogram counts the latencies of a table's recent writes on its owner.
type histogram struct {
	mu                sync.Mutex
	span              int64 // number of the current window: see spanAt
	current, previous [numBuckets]uint32
}

// bucketOf returns the bucket of a latency.
func bucketOf(d time.Duration) int {
	us := uint64(max(d.Microseconds(), 1))
	e := bits.Len64(us) - 1
	if e < minExponent {
		return 0
	}
	return min((e-minExponent)*bucketsPerDoubling+int(us>>(e-3))&(bucketsPerDoubling-1), numBuckets-1)
}

// bucketEnd returns the upper bound of a bucket.
func bucketEnd(bucket int) time.Duration {
	e := bucket/bucketsPerDoubling + minExponent
	part := bucket % bucketsPerDoubling
	return time.Duration((uint64(bucketsPerDoubling+part+1)<<e)/bucketsPerDoubling) * time.Microsecond
}

// advance makes span the current window, unless it is older.
func (l *histogram) advance(span int64) {
	switch {
	case span <= l.span:
		return
	case span == l.span+1:
		l.previous = l.current
	default:
		l.previous = [numBuckets]uint32{}
	}
	l.current = [numBuckets]uint32{}
	l.span = span
}

// add counts one write.
func (l *histogram) add(span int64, took time.Duration) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.advance(span)
	l.current[bucketOf(took)]++
}

// p99 returns the 99th percentile of the current and the previous window, or 0 if they are empty.
func (l *histogram) p99(span int64) time.Duration {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.advance(span)
	var all, sum uint64
	for i := range l.current {
		all += uint64(l.current[i]) + uint64(l.previous[i])
	}
	for i := range l.current {
		sum += uint64(l.current[i]) + uint64(l.previous[i])
		if sum > 0 && 100*sum >= 99*all {
			return bucketEnd(i)
		}
	}
	return 0
}

func (t *Tables) spanAt(now time.Time) int64 { return int64(now.Sub(t.created) / latencySpan) }

// recordWrite records the latency of a write, unless maxHistograms other tables are tracked.
func (t *Tables) recordWrite(r *replica, begun time.Time) {
	now := time.Now()
	span := t.spanAt(now)
	l := r.latency.Load()
	if l == nil {
		l = t.trackWrites(r, span)
		if l == nil {
			return
		}
	}
	l.add(span, now.Sub(begun))
}

// trackWrites gives a replica a histogram. At the limit it frees those of idle tables, at most once per
// window, and returns nil if none is free.
func (t *Tables) trackWrites(r *replica, span int64) *histogram {
	if t.histograms.Add(1) > maxHistograms {
		t.histograms.Add(-1)
		if last := t.swept.Load(); last == span || !t.swept.CompareAndSwap(last, span) {
			return nil
		}
		for _, other := range t.ordered() {
			t.writeP99(other, span)
		}
		if t.histograms.Add(1) > maxHistograms {
			t.histograms.Add(-1)
			return nil
		}
	}
	l := &histogram{span: span}
	if !r.latency.CompareAndSwap(nil, l) {
		t.histograms.Add(-1)
		return r.latency.Load()
	}
	return l
}

// writeP99 returns a table's recent p99 write latency. Without recent writes it frees the histogram and returns 0.
func (t *Tables) writeP99(r *replica, span int64) time.Duration {
	l := r.latency.Load()
	if l == nil {
		return 0
	}
	d := l.p99(span)
	if d == 0 && r.latency.CompareAndSwap(l, nil) {
		t.histograms.Add(-1)
	}
	return d
}

// Position is the progress of this node's replica of a table and, on the owner, the recent p99 of its
// writes.
type Position struct {
	Table           api.TableID
	Commit, Applied uint64
	WriteP99        time.Duration      // p99 write latency; 0: no recent write
	Usage           *api.TableUsage    // nil: not measured
	Activity        *api.TableActivity // without watches; nil unless this node owns the table, and it has history
}

// Positions calls f for each replica here, in the order of the tables' ids.
func (t *Tables) Positions(f func(Position)) {
	t.measure(time.Now())
	span := t.spanAt(time.Now())
	for _, r := range t.ordered() {
		f(Position{
			Table: r.info.ID, Commit: r.gauge.Commit.Load(), Applied: r.gauge.Applied.Load(), WriteP99: t.writeP99(r, span),
			Usage: t.usageOf(r), Activity: r.activity(),
		})
	}
}
