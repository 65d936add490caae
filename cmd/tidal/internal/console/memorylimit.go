package console

import (
	"context"
	"errors"
	"log/slog"
	"math"
	"runtime/debug"
	"slices"
	"sync"
	"time"

	"github.com/KimMachineGun/automemlimit/memlimit"
)

const (
	// minMemoryMargin is left at least for what the cgroup counts and the Go runtime does not: the binary, socket
	// buffers and dirty pages.
	minMemoryMargin = 32 << 20
	// cgoStorageBytes bounds pebble's memtables and block cache. With cgo they are outside the Go heap.
	cgoStorageBytes = 176 << 20
	// memoryLimitInterval is the time between two readings of the limit, which can change while the node runs.
	memoryLimitInterval = 15 * time.Second
)

// heapLimit returns the Go runtime's share of a cgroup's limit, of which offHeap bytes are allocated by C.
func heapLimit(cgroup, offHeap uint64) int64 {
	cgroup = min(cgroup, math.MaxInt64)
	others := max(cgroup/10, minMemoryMargin) + offHeap
	return int64(cgroup - min(others, cgroup/2)) // with less, the collector would run all the time
}

// offHeapBytes returns the memory that this binary allocates outside the Go heap.
func offHeapBytes() uint64 {
	if info, ok := debug.ReadBuildInfo(); ok && slices.Contains(info.Settings, debug.BuildSetting{Key: "CGO_ENABLED", Value: "1"}) {
		return cgoStorageBytes
	}
	return 0
}

// LimitHeap keeps the runtime's memory limit below that of the process's cgroup, until stop is called. It does nothing
// if GOMEMLIMIT is set. The lowest limit of nested groups counts.
func (a *App) LimitHeap(ctx context.Context, log *slog.Logger) (stop func()) {
	return limitHeap(ctx, a.Env, memlimit.FromCgroup, log)
}

func limitHeap(ctx context.Context, env func(string) (string, bool), cgroupLimit memlimit.Provider, log *slog.Logger) (stop func()) {
	if value, _ := env("GOMEMLIMIT"); value != "" {
		return func() {}
	}
	l := &heapLimiter{cgroupLimit: cgroupLimit, log: log, heap: math.MaxInt64}
	l.update(ctx)
	ctx, cancel := context.WithCancel(context.WithoutCancel(ctx)) // the limit outlasts the drain
	var watcher sync.WaitGroup
	watcher.Go(func() {
		for {
			select {
			case <-ctx.Done():
				return
			case <-time.After(memoryLimitInterval):
				l.update(ctx)
			}
		}
	})
	return func() {
		cancel()
		watcher.Wait()
		debug.SetMemoryLimit(math.MaxInt64)
	}
}

type heapLimiter struct {
	cgroupLimit memlimit.Provider
	log         *slog.Logger
	heap        int64 // the limit in force
	warned      bool
}

func (l *heapLimiter) update(ctx context.Context) {
	cgroup, err := l.cgroupLimit()
	switch {
	case err == nil:
		if heap := heapLimit(cgroup, offHeapBytes()); heap != l.heap {
			l.heap = heap
			l.log.InfoContext(ctx, "limiting the heap to the cgroup's memory", "cgroup_bytes", cgroup, "heap_bytes", heap)
		}
	case errors.Is(err, memlimit.ErrNoLimit), errors.Is(err, memlimit.ErrNoCgroup), errors.Is(err, memlimit.ErrCgroupsNotSupported):
		l.heap = math.MaxInt64
	case !l.warned:
		l.warned = true
		l.log.InfoContext(ctx, "the cgroup's memory limit is unknown; if there is one, set GOMEMLIMIT", "error", err)
	}
	debug.SetMemoryLimit(l.heap)
}
