package serve

import (
	"runtime"
	"runtime/debug"
	"runtime/metrics"
	"sync"
)

// By default the collector runs when garbage equals the live heap. A node's heap is usually
// small, so under load that is many times a second, and costs 3 % of a write. The pacer allows
// gcMinGarbage instead. A fixed higher percentage would also multiply the memory of a large
// heap. A heap is large because of large answers, which are cheap to mark, so the pacer allows
// it only gcMaxGarbage.
const (
	gcMinGarbage = 64 << 20 // bytes
	gcMaxGarbage = 256 << 20
	gcPercentMin = 25
	gcPercent    = 100 // the runtime's default
	gcPercentMax = 400
)

// percentFor returns the GC percentage for a live heap of that size.
func percentFor(live uint64) int {
	garbage := min(max(live, gcMinGarbage), gcMaxGarbage)
	return int(min(max(garbage*100/max(live, 1), gcPercentMin), gcPercentMax))
}

// paceGC makes collections rarer while the heap is small and more frequent while it is large, until
// stop is called. It does nothing if GOGC is set.
func paceGC(env func(string) (string, bool)) (stop func()) {
	if _, set := env("GOGC"); set {
		return func() {}
	}
	p := &gcPacer{}
	p.watch()
	return func() {
		p.mu.Lock()
		defer p.mu.Unlock()
		p.mu.stopped = true
		debug.SetGCPercent(gcPercent)
	}
}

type gcPacer struct {
	mu struct {
		sync.Mutex
		stopped bool
		now     int // percent
	}
}

// watch schedules adapt for after the next collection.
func (p *gcPacer) watch() {
	sentinel := new([64]byte) // unreachable at once
	runtime.AddCleanup(sentinel, func(p *gcPacer) { p.adapt() }, p)
}

func (p *gcPacer) adapt() {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.mu.stopped {
		return
	}
	live := []metrics.Sample{{Name: "/gc/heap/live:bytes"}}
	metrics.Read(live)
	want, now := percentFor(live[0].Value.Uint64()), p.mu.now
	if max(want-now, now-want) > now/8 { // setting it stops the world
		debug.SetGCPercent(want)
		p.mu.now = want
	}
	p.watch()
}
