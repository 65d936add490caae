package serve

import (
	"runtime"
	"runtime/debug"
	"runtime/metrics"
	"sync"
)

// These constants limit the garbage that may build up between two collections.
//
// By default, the collector runs when the garbage equals the live heap. A node's heap is usually
// small, so under load the collector runs many times a second, which makes up 3 % of the cost of a
// write. gcPacer therefore lets a small heap gather up to gcMinGarbage. Simply raising the GC
// percentage would not do, because it would also multiply the memory of a large heap. For a large
// heap, gcPacer aims at only gcMaxGarbage. The extra collections are cheap, because such a heap
// consists mostly of large responses, which take little time to mark.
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

// gcPacer adjusts the GC percentage to the size of the live heap after each collection.
type gcPacer struct {
	mu struct {
		sync.Mutex
		stopped bool
		percent int // the GC percentage that was last set
	}
}

// watch arranges for p.adapt to be called after the next garbage collection.
func (p *gcPacer) watch() {
	sentinel := new([64]byte) // Nothing keeps it alive, so the next collection frees it.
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
	want, now := percentFor(live[0].Value.Uint64()), p.mu.percent
	// Setting the percentage stops the world, so small changes are ignored.
	if max(want-now, now-want) > now/8 {
		debug.SetGCPercent(want)
		p.mu.percent = want
	}
	p.watch()
}
