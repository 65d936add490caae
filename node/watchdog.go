package node

import (
	"context"
	"errors"
	"log/slog"
	"runtime"
	"sync"
	"sync/atomic"
	"time"

	"tidal/node/internal/rafthost"
)

// ErrStalled means that the raft loop was blocked for too long. The process must exit without waiting for it.
var ErrStalled = errors.New("the raft loop stalled for too long: the disk is probably unresponsive")

const (
	watchdogPoll  = 250 * time.Millisecond
	stallAfter    = time.Second      // default time until a blocked loop counts as stalled
	exitAfter     = 30 * time.Second // default time until the process exits
	maxStackBytes = 4 << 20          // limit of the goroutine dump
)

// stallTimer measures the time since the raft loop's last pass. A gap between updates counts for two polls at most,
// since the whole process was then suspended or starved of CPU.
type stallTimer struct {
	checked    time.Duration // time of the last update
	lastPass   time.Duration // the loop's timestamp at that update
	stalledFor time.Duration
}

// update takes the current time and that of the loop's last pass, and returns the stall duration.
func (s *stallTimer) update(now, lastPass time.Duration) time.Duration {
	elapsed := min(now-s.checked, 2*watchdogPoll)
	s.checked = now
	if lastPass != s.lastPass {
		s.lastPass, s.stalledFor = lastPass, 0
	} else {
		s.stalledFor += elapsed
	}
	return s.stalledFor
}

// watchdog monitors the raft loop from outside.
type watchdog struct {
	stallAfter, exitAfter time.Duration
	stalledFor            atomic.Int64  // nanoseconds
	count                 atomic.Int64  // number of stalls
	expired               chan struct{} // closed when a stall lasts longer than exitAfter
}

func newWatchdog(l Limits) *watchdog {
	w := &watchdog{stallAfter: l.StallAfter, exitAfter: l.StallEnd, expired: make(chan struct{})}
	if w.stallAfter == 0 {
		w.stallAfter = stallAfter
	}
	if w.exitAfter == 0 {
		w.exitAfter = exitAfter
	}
	return w
}

// stall returns the time for which the loop has been blocked, and whether that counts as a stall.
func (w *watchdog) stall() (stalledFor time.Duration, stalled bool) {
	stalledFor = time.Duration(w.stalledFor.Load())
	return stalledFor, stalledFor >= w.stallAfter
}

// loop runs the raft loop. A clean exit disarms the watchdog. After an error it stays armed, which
// bounds a shutdown that hangs on the disk.
func (w *watchdog) loop(run context.Context, host *rafthost.Host, disarm func()) error {
	err := host.Run(run)
	if err == nil {
		w.stalledFor.Store(0)
		disarm()
	}
	return err
}

// watch monitors the raft loop until done is closed. It needs its own goroutine, which the loop cannot block.
// It calls alive, which feeds systemd's watchdog, at each poll without a stall.
func (w *watchdog) watch(done <-chan struct{}, host *rafthost.Host, log *slog.Logger, alive func()) {
	t := time.NewTicker(watchdogPoll)
	defer t.Stop()
	begun := time.Now()
	s := stallTimer{lastPass: host.LastIteration()}
	for {
		select {
		case <-done:
			return
		case <-t.C:
		}
		stalledFor := s.update(time.Since(begun), host.LastIteration())
		was := time.Duration(w.stalledFor.Swap(int64(stalledFor)))
		switch {
		case stalledFor >= w.exitAfter:
			log.Error("the raft loop is stalled; exiting", "duration", stalledFor, "goroutines", stacks())
			close(w.expired)
			return
		case stalledFor >= w.stallAfter && was < w.stallAfter:
			w.count.Add(1)
			log.Warn("the raft loop is stalled", "duration", stalledFor)
		case stalledFor < w.stallAfter && was >= w.stallAfter:
			log.Info("the raft loop has recovered", "duration", was)
		}
		if stalledFor < w.stallAfter {
			alive()
		}
	}
}

// whileAlive runs a step of the start, and calls alive at each poll meanwhile. systemd does not watch a start, but it
// does watch a restart in place, which must have the same time for a slow disk.
func whileAlive(alive func(), step func() error) error {
	done := make(chan struct{})
	var feeder sync.WaitGroup
	defer feeder.Wait()
	defer close(done)
	feeder.Go(func() {
		t := time.NewTicker(watchdogPoll)
		defer t.Stop()
		for {
			alive()
			select {
			case <-done:
				return
			case <-t.C:
			}
		}
	})
	return step()
}

// stacks returns the stack traces of all goroutines.
func stacks() string {
	b := make([]byte, maxStackBytes)
	return string(b[:runtime.Stack(b, true)])
}
