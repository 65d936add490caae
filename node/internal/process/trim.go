package process

import (
	"context"
	"runtime/debug"
	"runtime/metrics"
	"time"
)

// Settings for releasing memory. The runtime keeps freed memory for the next burst of work, but an
// idle node does not need it.
const (
	trimInterval = 20 * time.Second
	trimFree     = 8 << 20 // minimum bytes worth releasing
)

// Trim gives free memory back to the system while the node is idle, until ctx ends. groupsAwake counts the raft groups that
// are not quiesced.
func Trim(ctx context.Context, groupsAwake func() int) error {
	t := time.NewTicker(trimInterval)
	defer t.Stop()
	was := groupsAwake()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-t.C:
		}
		awake := groupsAwake()
		if shouldTrim(max(was, awake), releasable()) {
			debug.FreeOSMemory()
		}
		was = awake
	}
}

// releasable estimates the bytes that a collection could return: the free pages, and what was allocated since the last
// one. The gaps between live objects do not count. They stay, and would cause a collection at every interval.
func releasable() uint64 {
	s := []metrics.Sample{{Name: "/memory/classes/heap/free:bytes"}, {Name: "/memory/classes/heap/objects:bytes"}, {Name: "/gc/heap/live:bytes"}}
	metrics.Read(s)
	free, objects, live := s[0].Value.Uint64(), s[1].Value.Uint64(), s[2].Value.Uint64()
	return free + objects - min(live, objects)
}

// shouldTrim reports whether the node is idle and has enough free memory to release. The metadata group is
// always awake.
func shouldTrim(awake int, free uint64) bool { return awake <= 1 && free >= trimFree }
