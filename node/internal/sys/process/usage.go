package process

import (
	"context"
	"fmt"
	"os"
	"runtime/debug"
	"runtime/metrics"
	"syscall"
	"time"

	"tidal/node/api"
	"tidal/node/internal/sys/notify"
)

// Usage returns the resource usage of this process, or nil if the system does not report it.
func Usage(connections int) *api.ProcessUsage {
	var r syscall.Rusage
	if syscall.Getrusage(syscall.RUSAGE_SELF, &r) != nil {
		return nil
	}
	return &api.ProcessUsage{
		CPUSeconds:  time.Duration(r.Utime.Nano() + r.Stime.Nano()).Seconds(),
		MemoryBytes: residentBytes(), Connections: connections,
	}
}

// residentBytes returns the resident set size. Without /proc it returns the memory that the Go
// runtime has mapped and not released.
func residentBytes() uint64 {
	if text, err := os.ReadFile("/proc/self/statm"); err == nil {
		var size, resident uint64
		if _, err = fmt.Sscan(string(text), &size, &resident); err == nil {
			return resident * uint64(os.Getpagesize())
		}
	}
	s := []metrics.Sample{{Name: "/memory/classes/total:bytes"}, {Name: "/memory/classes/heap/released:bytes"}}
	metrics.Read(s)
	return s[0].Value.Uint64() - s[1].Value.Uint64()
}

// Settings for releasing memory. The runtime keeps freed memory for the next burst of work, but an
// idle node does not need it.
const (
	trimPoll    = time.Second
	trimSamples = 20      // polls by which idleness is judged, and the least between two releases
	trimFree    = 8 << 20 // minimum bytes worth releasing
)

// Trim gives free memory back to the system while the node is idle, until ctx ends. groupsAwake counts the raft groups that
// are not quiesced.
func Trim(ctx context.Context, groupsAwake func() int) error {
	var recent activity
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-notify.Tick(trimPoll):
		}
		if recent.idleAfter(groupsAwake()) && releasable() >= trimFree {
			debug.FreeOSMemory()
		}
	}
}

// releasable estimates the bytes that a collection could return: the free pages, and what was allocated since the last
// one. The gaps between live objects do not count. They stay, and would cause a collection at every interval.
func releasable() uint64 {
	s := []metrics.Sample{{Name: "/memory/classes/heap/free:bytes"}, {Name: "/memory/classes/heap/objects:bytes"}, {Name: "/gc/heap/live:bytes"}}
	metrics.Read(s)
	free := s[0].Value.Uint64()
	objects := s[1].Value.Uint64()
	live := s[2].Value.Uint64()
	return free + objects - min(live, objects)
}

// activity counts the polls of a period, and those at which a table was awake.
type activity struct{ polls, busy int }

// idleAfter adds a poll, and reports whether it ends a period that was mostly idle. Single polls would mislead: a table
// with leases wakes at a fixed interval, also without clients.
func (a *activity) idleAfter(groupsAwake int) bool {
	busy := groupsAwake > 1 // the metadata group is always awake
	a.polls++
	if busy {
		a.busy++
	}
	idle := 2*a.busy < trimSamples
	if idle && (busy || a.polls < trimSamples) {
		return false
	}
	*a = activity{}
	return idle
}
