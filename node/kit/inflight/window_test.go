package inflight_test

import (
	"context"
	"errors"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"tidal/node/kit/inflight"
)

// link carries one batch after the other, and then needs a round trip.
type link struct {
	mu             sync.Mutex
	bytesPerSecond int
	roundTrip      time.Duration
	freeAt         time.Time
	longestQueue   time.Duration // An application's write would have waited for that long.
}

func (l *link) commit(bytes int) {
	l.mu.Lock()
	queue := max(time.Until(l.freeAt), 0) + time.Duration(bytes)*time.Second/time.Duration(l.bytesPerSecond)
	l.freeAt = time.Now().Add(queue)
	l.longestQueue = max(l.longestQueue, queue)
	l.mu.Unlock()

	<-time.After(queue + l.roundTrip)
}

// write lets some writers send batches of up to 2 MB for a minute, and returns their bytes a second.
func (l *link) write(t *testing.T, window *inflight.Window, writers int) (bytesPerSecond int) {
	t.Helper()
	end := time.Now().Add(time.Minute)
	sent := make([]int, writers)

	var running sync.WaitGroup
	for writer := range writers {
		running.Go(func() {
			for time.Now().Before(end) {
				bytes := min(window.Size(), 2_000_000)
				if err := window.Send(t.Context(), bytes, func() error { l.commit(bytes); return nil }); err != nil {
					t.Error(err)
				}
				sent[writer] += bytes
			}
		})
	}
	running.Wait()

	for _, bytes := range sent {
		bytesPerSecond += bytes / 60
	}
	return bytesPerSecond
}

func TestWindowUsesALinkWithoutFillingItsQueue(t *testing.T) {
	for _, bytesPerSecond := range []int{125_000, 625_000, 3_000_000, 10_000_000} {
		for _, roundTrip := range []time.Duration{time.Millisecond, 120 * time.Millisecond} {
			for _, writers := range []int{1, 16} {
				synctest.Test(t, func(t *testing.T) {
					l := &link{bytesPerSecond: bytesPerSecond, roundTrip: roundTrip}
					achieved := l.write(t, inflight.NewWindow(), writers)

					// Four batches of the smallest size take a second at 1 Mbit/s.
					longestQueue := max(700*time.Millisecond, 140_000*time.Second/time.Duration(bytesPerSecond))
					if l.longestQueue > longestQueue || achieved < bytesPerSecond*6/10 {
						t.Errorf("%d writers on a link of %d bytes a second and %v: %d bytes a second, and a queue of %v",
							writers, bytesPerSecond, roundTrip, achieved, l.longestQueue)
					}
				})
			}
		}
	}
}

func TestLinkRestsBetweenRowsThatAreLargerThanTheWindow(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		window := inflight.NewWindow()
		l := &link{bytesPerSecond: 625_000}
		began := time.Now()

		var writers sync.WaitGroup
		for range 8 {
			writers.Go(func() { _ = window.Send(t.Context(), 1_000_000, func() error { l.commit(1_000_000); return nil }) })
		}
		writers.Wait()

		// Each row takes 1.6 s, and all but the last are followed by a rest of 1.3 s.
		if took := time.Since(began).Round(time.Second); took != 22*time.Second {
			t.Errorf("eight rows took %v", took)
		}
	})
}

func TestWindowFollowsALinkThatChanges(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		window := inflight.NewWindow()
		(&link{bytesPerSecond: 100_000_000, roundTrip: time.Millisecond}).write(t, window, 16)
		if size := window.Size(); size != 8<<20 {
			t.Errorf("on a fast link, the window has %d bytes", size)
		}

		(&link{bytesPerSecond: 625_000, roundTrip: time.Millisecond}).write(t, window, 16)
		if size := window.Size(); size > 300_000 {
			t.Errorf("on a slow link, the window has %d bytes", size)
		}

		// Commits are slow here, but not because of their size.
		(&link{bytesPerSecond: 100_000_000, roundTrip: 800 * time.Millisecond}).write(t, window, 1)
		if size := window.Size(); size < 2_000_000 {
			t.Errorf("on a fast link to a far node, the window has %d bytes", size)
		}
	})
}

func TestOnlyAQuickCommitOfAFullWindowLetsItGrow(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		window := inflight.NewWindow()
		first := window.Size()

		refusal := errors.New("refused")
		if err := window.Send(t.Context(), first, func() error { return refusal }); !errors.Is(err, refusal) {
			t.Errorf("the result is %v", err)
		}
		for range 100 {
			_ = window.Send(t.Context(), 100, func() error { return nil })
		}
		if window.Size() != first {
			t.Errorf("the window has changed from %d to %d bytes", first, window.Size())
		}

		_ = window.Send(t.Context(), first, func() error { return nil })
		if window.Size() != 2*first {
			t.Errorf("the window has changed from %d to %d bytes, want twice as many", first, window.Size())
		}
	})
}

func TestInterruptedSenderCommitsNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		window := inflight.NewWindow()
		go window.Send(t.Context(), 10*window.Size(), func() error { <-t.Context().Done(); return nil })
		synctest.Wait()

		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		err := window.Send(ctx, 1, func() error { return nil })
		if !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("behind a large batch, the result is %v", err)
		}
	})
}
