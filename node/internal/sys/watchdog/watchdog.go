package watchdog

import (
	"cmp"
	"context"
	"log/slog"
	"runtime"
	"sync"
	"sync/atomic"
	"time"

	"tidal/node/internal/sys/notify"
)

const (
	poll          = 250 * time.Millisecond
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
	elapsed := min(now-s.checked, 2*poll)
	s.checked = now
	if lastPass != s.lastPass {
		s.lastPass = lastPass
		s.stalledFor = 0
	} else {
		s.stalledFor += elapsed
	}
	return s.stalledFor
}

// Loop is the raft loop.
type Loop interface {
	Run(ctx context.Context) error
	LastIteration() time.Duration
}

// Watchdog monitors a Loop. It is safe for concurrent use.
type Watchdog struct {
	stallAfter, exitAfter time.Duration
	stalledFor            atomic.Int64  // nanoseconds
	count                 atomic.Int64  // number of stalls
	expired               chan struct{} // closed when a stall lasts longer than exitAfter
}

// New returns a Watchdog that reports a stall after stall, and expires after exit. Zero means the default.
func New(stall, exit time.Duration) *Watchdog {
	return &Watchdog{stallAfter: cmp.Or(stall, stallAfter), exitAfter: cmp.Or(exit, exitAfter), expired: make(chan struct{})}
}

// Expired is closed when a stall has lasted too long.
func (w *Watchdog) Expired() <-chan struct{} { return w.expired }

// Stalls returns the number of stalls so far.
func (w *Watchdog) Stalls() int64 { return w.count.Load() }

// Stall returns the time for which the loop has been blocked, and whether that counts as a stall.
func (w *Watchdog) Stall() (stalledFor time.Duration, stalled bool) {
	stalledFor = time.Duration(w.stalledFor.Load())
	return stalledFor, stalledFor >= w.stallAfter
}

// Run runs the raft loop. A clean exit disarms the watchdog. After an error it stays armed, which
// bounds a shutdown that hangs on the disk.
func (w *Watchdog) Run(run context.Context, loop Loop, disarm func()) error {
	err := loop.Run(run)
	if err == nil {
		w.stalledFor.Store(0)
		disarm()
	}
	return err
}

// Watch monitors the raft loop until done is closed. It needs its own goroutine, which the loop cannot block.
// It calls alive, which feeds systemd's watchdog, at each poll without a stall. cause explains a stall.
func (w *Watchdog) Watch(done <-chan struct{}, loop Loop, log *slog.Logger, alive func(), cause func() string) {
	begun := time.Now()
	s := stallTimer{lastPass: loop.LastIteration()}
	for {
		select {
		case <-done:
			return
		case <-notify.Tick(poll):
		}
		stalledFor := s.update(time.Since(begun), loop.LastIteration())
		was := time.Duration(w.stalledFor.Swap(int64(stalledFor)))
		switch {
		case stalledFor >= w.exitAfter:
			log.Error("the raft loop is stalled; exiting", "duration", stalledFor, "cause", cause(), "goroutines", stacks())
			close(w.expired)
			return
		case stalledFor >= w.stallAfter && was < w.stallAfter:
			w.count.Add(1)
			log.Warn("the raft loop is stalled", "duration", stalledFor, "cause", cause())
		case stalledFor < w.stallAfter && was >= w.stallAfter:
			log.Info("the raft loop has recovered", "duration", was)
		}
		if stalledFor < w.stallAfter {
			alive()
		}
	}
}

// WhileAlive runs a step of the start, and calls alive at each poll meanwhile. systemd does not watch a start, but it
// does watch a restart in place, which must have the same time for a slow disk.
func WhileAlive(alive func(), step func() error) error {
	done := make(chan struct{})
	var feeder sync.WaitGroup
	defer feeder.Wait()
	defer close(done)
	feeder.Go(func() {
		t := time.NewTicker(poll)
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
