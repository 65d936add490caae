package node

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"tidal/node/internal/rafthost"
	"tidal/node/internal/ready"
	"tidal/node/internal/server"
)

// A stall counts only observed time, not time in which the process was suspended.
func TestStallExcludesSuspendedTime(t *testing.T) {
	const look = watchdogPoll
	s := stallTimer{}
	if stalledFor := s.update(look, 0); stalledFor != look {
		t.Errorf("after one look it stands still for %v", stalledFor)
	}
	if stalledFor := s.update(2*look, 0); stalledFor != 2*look {
		t.Errorf("after two looks it stands still for %v", stalledFor)
	}
	if stalledFor := s.update(time.Hour, 0); stalledFor != 4*look {
		t.Errorf("after an hour in which nobody looked it stands still for %v", stalledFor)
	}
	if stalledFor := s.update(time.Hour+look, time.Hour); stalledFor != 0 {
		t.Errorf("it turned, and stands still for %v", stalledFor)
	}
}

// A short stall does not fail the liveness probe, which would restart the node.
func TestShortStallPassesLivenessProbe(t *testing.T) {
	n := &state{watchdog: newWatchdog(Limits{}), phase: new(atomic.Pointer[ready.Phase])}
	n.phase.Store(new(ready.Serving))
	for _, x := range []struct {
		stalledFor time.Duration
		want       string
	}{{0, "ok"}, {stallAfter, "ok"}, {liveAfter, "unavailable"}} {
		n.watchdog.stalledFor.Store(int64(x.stalledFor))
		if h := n.Health(server.CheckLive); h.Status != x.want {
			t.Errorf("after %v: %+v", x.stalledFor, h)
		}
	}
}

// A clean exit of the loop is no stall, however long the shutdown takes.
func TestCleanLoopExitIsNoStall(t *testing.T) {
	n := &node{watchdog: newWatchdog(Limits{}), host: rafthost.NewHost(&rafthost.Stepper{}, 0)}
	n.watchdog.stalledFor.Store(int64(stallAfter))
	run, stop := context.WithCancel(t.Context())
	stop()
	rests := false
	if err := n.watchdog.loop(run, n.host, func() { rests = true }); err != nil || !rests {
		t.Errorf("the loop ended with %v, and the watchdog rests: %t", err, rests)
	}
	if _, stalled := n.watchdog.stall(); stalled {
		t.Error("it is stalled still")
	}
}
