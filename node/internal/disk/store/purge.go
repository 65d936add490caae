package store

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/cockroachdb/pebble/v2"
)

// A view steps over deleted and overwritten keys until a compaction drops them, so the head of a queue gets slower with
// each row that leaves it. Pebble compacts files that are dense with deletions, but it does not look into memtables, and
// its sampling of reads leaves deleted keys out. So views report what they skip, and the reclaimer purges such a range
// once the skipping has cost about as much as its compaction will.

const (
	minSkipped    = 1024    // keys that a view must skip to report them
	bytesPerSkip  = 8       // that a compaction handles in the time that a view takes to skip a key
	purgeOverhead = 4 << 20 // bytes that stand for the syncs and the new WAL of a purge
	maxPurge      = 1 << 30 // bytes; the reclaimer does nothing else meanwhile
	purgeRate     = 4 << 20 // bytes a second over time: about a tenth of a core
)

// skipLog holds what views have skipped since the last purge.
type skipLog struct {
	mu     sync.Mutex
	keys   int64
	lo, hi []byte // the range of the last report, so the most frequent reader is the most likely to be served
}

func (l *skipLog) add(keys int64, lo, hi []byte) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.keys += keys
	l.lo = lo
	l.hi = hi
}

// take returns the count, and the range unless an earlier call has taken it.
func (l *skipLog) take() (keys int64, lo, hi []byte) {
	l.mu.Lock()
	defer l.mu.Unlock()
	lo = l.lo
	hi = l.hi
	l.lo = nil
	l.hi = nil
	return l.keys, lo, hi
}

func (l *skipLog) clear() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.keys = 0
}

// Skipped returns the number of deleted and overwritten keys that the view has stepped over. It differs between replicas.
func (v *View) Skipped() int {
	steps := v.it.Stats().ForwardStepCount
	return steps[pebble.InternalIterCall] - steps[pebble.InterfaceCall]
}

// reportSkipped reports the range that the view has passed, if most of the keys there were obsolete.
func (v *View) reportSkipped() {
	skipped := v.Skipped()
	if skipped < minSkipped {
		return
	}
	visited := v.it.Stats().ForwardStepCount[pebble.InterfaceCall]
	if skipped < visited {
		return
	}
	hi := v.hi
	if v.it.Valid() {
		hi = slices.Concat(v.it.Key(), []byte{0})
	}
	v.skips.add(int64(skipped), v.lo, hi)
}

// purge flushes and compacts the range of the skipLog, if that is due.
func (r *reclaimer) purge(ctx context.Context) error {
	d := r.db
	keys, lo, hi := d.skips.take()
	urgent := d.pacer.scheduler.held() || d.pacer.diskFull() || d.Load() != LoadLight
	if hi == nil || urgent || time.Now().Before(r.purgeAt) {
		return nil
	}
	l, err := d.levels()
	if err != nil {
		return err
	}
	cost := purgeOverhead + d.Unflushed() + l.compactionBytes(lo, hi)
	if cost > min(keys*bytesPerSkip, maxPurge) {
		return nil
	}
	r.purgeAt = time.Now().Add(time.Duration(cost) * time.Second / purgeRate)
	if d.db.Compact(ctx, lo, hi, false) != nil { // pebble reports the failure
		r.purgeAt = r.purgeAt.Add(failedPause)
	}
	d.skips.clear()
	return nil
}

// compactionBytes estimates the bytes of files that the compaction of a range reads. A flush spans about all keys, so
// that includes level 0 and the first level below it.
func (l levels) compactionBytes(lo, hi []byte) int64 {
	base := 1
	for base < len(l)-1 && len(l[base]) == 0 {
		base++
	}
	return sizeOf(l[:base+1].from(0)) + sizeOf(l.overlapping(base+1, lo, hi))
}
