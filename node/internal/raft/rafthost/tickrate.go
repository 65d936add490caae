package rafthost

import (
	"sync/atomic"
	"time"
)

// maxStretch bounds the slowdown of ticks. Heartbeats must still arrive within the election timeout of an idle peer.
const maxStretch = 3

// tickRate slows raft's clock while the loop is persistently late. Under overload a hand-over or a vote can take longer
// than the election timeout, and giving it up would only start another election. Failed nodes are detected by
// package liveness, which does not count ticks.
type tickRate struct {
	late       time.Duration // moving average; a single stall does not raise it enough
	skipped    int
	overloaded atomic.Bool
}

// due records the delay with which the loop saw a tick of that interval, and reports whether raft gets the tick.
func (r *tickRate) due(late, interval time.Duration) bool {
	r.late += (min(late, interval) - r.late) / 32
	if r.skipped < maxStretch-1 && (r.overloaded.Load() || r.skipped < int(r.late/(interval/16))) {
		r.skipped++
		return false
	}
	r.skipped = 0
	return true
}

// SetOverloaded sets whether any node is overloaded. Ticks are then slowest, so that followers wait for a late leader.
func (h *Host) SetOverloaded(overloaded bool) { h.rate.overloaded.Store(overloaded) }
