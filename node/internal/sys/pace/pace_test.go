package pace_test

import (
	"context"
	"math"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"tidal/node/internal/sys/pace"
)

// copyFor copies for 40 s while requests have a latency, and returns the MiB a second of the last 10.
func copyFor(t *testing.T, l *pace.Limiter, latency time.Duration) int {
	t.Helper()
	parts := 0
	for begun := time.Now(); time.Since(begun) < 40*time.Second; {
		if err := l.WaitToSend(t.Context(), pace.Planned, 256<<10); err != nil {
			t.Fatal(err)
		}
		l.Observe(time.Now(), latency)
		if time.Since(begun) > 30*time.Second {
			parts++
		}
	}
	return (parts + 20) / 40
}

func TestRateFollowsLatency(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := pace.New(0)
		for _, latency := range []time.Duration{time.Second, 3 * time.Millisecond, 20 * time.Millisecond} { // the lowest counts
			for range 6000 { // a minute
				<-time.After(10 * time.Millisecond)
				l.Observe(time.Now(), latency)
			}
		}
		if got := l.Rate(); got != 0 {
			t.Errorf("the rate without a copy is %d", got)
		}
		for _, step := range []struct {
			latency time.Duration
			want    int
		}{
			{4 * time.Millisecond, 64}, {5 * time.Millisecond, 21}, {time.Second, 21}, {3 * time.Millisecond, 64},
		} {
			if got := copyFor(t, l, step.latency); got != step.want || l.Rate()>>20 != int64(got) {
				t.Errorf("at a latency of %v: %d MiB a second, limit %d; want %d MiB", step.latency, got, l.Rate(), step.want)
			}
		}
	})
}

// A new node receives copies from its start, and so never learns the usual latency of its requests.
func TestNodeWithoutBaselineCopiesAtLowestRateOnceItHasClients(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := pace.New(0)
		if err := l.WaitToSend(t.Context(), pace.Planned, 1); err != nil || l.Rate() != 64<<20 {
			t.Errorf("without clients the rate is %d, want 64 MiB: %v", l.Rate(), err)
		}

		if got := copyFor(t, l, time.Microsecond); got != 21 {
			t.Errorf("%d MiB a second beside clients, want 21", got)
		}
	})
}

type waitFunc func(ctx context.Context, priority pace.Priority, bytes int) error

// concurrentCopy is a copy whose rate a test measures.
type concurrentCopy struct {
	wait     waitFunc
	priority pace.Priority
}

// ratesBesideSlowRequests runs copies together for ten seconds, and returns the MiB a second of each.
func ratesBesideSlowRequests(t *testing.T, l *pace.Limiter, copies ...concurrentCopy) []int {
	t.Helper()
	const seconds, partsOfMebibyte = 10, 16
	rates := make([]int, len(copies))

	var running sync.WaitGroup
	for i, each := range copies {
		running.Go(func() {
			parts := 0
			for begun := time.Now(); time.Since(begun) < seconds*time.Second; parts++ {
				l.Observe(time.Now(), time.Second)
				if err := each.wait(t.Context(), each.priority, 1<<20/partsOfMebibyte); err != nil {
					t.Error(err)
				}
			}
			rates[i] = int(math.Round(float64(parts) / seconds / partsOfMebibyte))
		})
	}
	running.Wait()

	return rates
}

func TestEachDirectionHasItsOwnBudget(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := pace.New(0)
		rates := ratesBesideSlowRequests(t, l, concurrentCopy{l.WaitToSend, pace.Optional}, concurrentCopy{l.WaitToReceive, pace.Urgent})
		if !slices.Equal(rates, []int{14, 21}) || l.Rate()>>20 != 35 {
			t.Errorf("the rates are %v MiB a second with a limit of %d, want 14 and 21 with their sum", rates, l.Rate()>>20)
		}
	})
}

func TestLowestRateDependsOnWhetherANodeBothSendsAndReceives(t *testing.T) {
	for _, want := range []struct {
		priority        pace.Priority
		bothWays, alone int // MiB a second
	}{
		{priority: pace.Unhurried, bothWays: 7, alone: 14},
		{priority: pace.Optional, bothWays: 14, alone: 14},
		{priority: pace.Planned, bothWays: 16, alone: 21},
	} {
		synctest.Test(t, func(t *testing.T) {
			l := pace.New(0)
			sending := concurrentCopy{l.WaitToSend, want.priority}
			receiving := concurrentCopy{l.WaitToReceive, want.priority}

			ratesBesideSlowRequests(t, l, sending, receiving) // The first copy begins alone, and so at a higher rate.
			if rates := ratesBesideSlowRequests(t, l, sending, receiving); !slices.Equal(rates, []int{want.bothWays, want.bothWays}) {
				t.Errorf("the rates are %v MiB a second, want %d each", rates, want.bothWays)
			}

			ratesBesideSlowRequests(t, l, receiving) // A direction counts as busy for a moment after its copy.
			if rates := ratesBesideSlowRequests(t, l, receiving); !slices.Equal(rates, []int{want.alone}) {
				t.Errorf("the rate of a single copy is %v MiB a second, want %d", rates, want.alone)
			}
		})
	}
}

func TestCopyGivesWayToAnUrgentOneAndDoesNotStandStill(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := pace.New(0)
		rates := ratesBesideSlowRequests(t, l, concurrentCopy{l.WaitToSend, pace.Planned}, concurrentCopy{l.WaitToSend, pace.Urgent})
		if !slices.Equal(rates, []int{1, 21}) {
			t.Errorf("the rates are %v MiB a second, want 1 and 21", rates)
		}
	})
}

// A copy beside clients begins at the lowest rate, and leaves it if none asks.
func TestCopyBesideClientsStartsAtLowestRate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := pace.New(9 << 20)
		for range 200 {
			l.Observe(time.Now(), time.Millisecond)
		}
		for i, want := range []int64{3 << 20, 3 << 20, 3 << 20, 9 << 20} {
			if err := l.WaitToSend(t.Context(), pace.Planned, 3<<20); err != nil || l.Rate() != want {
				t.Errorf("after part %d the rate is %d, want %d: %v", i, l.Rate(), want, err)
			}
		}
	})
}

func TestRateFallsOnlyIfOverOnePercentOfRequestsAreSlow(t *testing.T) {
	for slowEvery, want := range map[int]int64{50: 21, 200: 64} {
		synctest.Test(t, func(t *testing.T) {
			l := pace.New(0)
			for range 200 {
				l.Observe(time.Now(), time.Millisecond)
			}
			for i := range 40_000 {
				if err := l.WaitToSend(t.Context(), pace.Planned, 32<<10); err != nil {
					t.Fatal(err)
				}
				latency := time.Millisecond
				if i%slowEvery == 0 {
					latency = 2 * time.Millisecond
				}
				l.Observe(time.Now(), latency)
			}
			if got := l.Rate() >> 20; got != want {
				t.Errorf("%d MiB a second if 1 of %d requests is slow, want %d", got, slowEvery, want)
			}
		})
	}
}

func TestRateRecoversInSteps(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := pace.New(0)
		for range 200 {
			l.Observe(time.Now(), time.Millisecond)
		}
		copyFor(t, l, time.Second)
		for range 64 { // about three seconds
			if err := l.WaitToSend(t.Context(), pace.Planned, 1<<20); err != nil {
				t.Fatal(err)
			}
			l.Observe(time.Now(), time.Millisecond)
		}
		if got := l.Rate() >> 20; got < 23 || got > 27 {
			t.Errorf("%d MiB a second, want one to three steps above 21", got)
		}
	})
}

func TestRateFallsByAQuarterInASlowSecond(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := pace.New(0)
		for range 200 {
			l.Observe(time.Now(), time.Millisecond)
		}
		copyFor(t, l, time.Millisecond)
		for i := 0; i < 200 && l.Rate() == 64<<20; i++ {
			if err := l.WaitToSend(t.Context(), pace.Planned, 1<<20); err != nil {
				t.Fatal(err)
			}
			l.Observe(time.Now(), time.Second)
		}
		if got := l.Rate() >> 20; got != 48 {
			t.Errorf("%d MiB a second, want 48", got)
		}
	})
}
