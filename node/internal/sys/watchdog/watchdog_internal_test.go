package watchdog

import (
	"context"
	"testing"
	"time"

	"tidal/node/internal/raft/rafthost"
)

// A stall counts only observed time, not time in which the process was suspended.
func TestStallExcludesSuspendedTime(t *testing.T) {
	s := stallTimer{}
	if stalledFor := s.update(poll, 0); stalledFor != poll {
		t.Errorf("after one poll the stall is %v", stalledFor)
	}
	if stalledFor := s.update(2*poll, 0); stalledFor != 2*poll {
		t.Errorf("after two polls the stall is %v", stalledFor)
	}
	if stalledFor := s.update(time.Hour, 0); stalledFor != 4*poll {
		t.Errorf("after an hour without polls the stall is %v", stalledFor)
	}
	if stalledFor := s.update(time.Hour+poll, time.Hour); stalledFor != 0 {
		t.Errorf("after a pass the stall is %v", stalledFor)
	}
}

// A clean exit of the loop is no stall, however long the shutdown takes.
func TestCleanLoopExitIsNoStall(t *testing.T) {
	w := New(0, 0)
	w.stalledFor.Store(int64(stallAfter))
	run, stop := context.WithCancel(t.Context())
	stop()
	disarmed := false
	if err := w.Run(run, rafthost.NewHost(&rafthost.Stepper{}, 0), func() { disarmed = true }); err != nil || !disarmed {
		t.Errorf("the loop ended with %v, and the watchdog is disarmed: %t", err, disarmed)
	}
	if _, stalled := w.Stall(); stalled {
		t.Error("the stall has not ended")
	}
}
