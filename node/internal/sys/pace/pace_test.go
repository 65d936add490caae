package pace_test

import (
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
		if err := l.Wait(t.Context(), 256<<10); err != nil {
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

func TestFullRateWithoutBaseline(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		if got := copyFor(t, pace.New(8<<20), time.Second); got != 8 {
			t.Errorf("%d MiB a second, want 8", got)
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
			if err := l.Wait(t.Context(), 3<<20); err != nil || l.Rate() != want {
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
				if err := l.Wait(t.Context(), 32<<10); err != nil {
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
			if err := l.Wait(t.Context(), 1<<20); err != nil {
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
			if err := l.Wait(t.Context(), 1<<20); err != nil {
				t.Fatal(err)
			}
			l.Observe(time.Now(), time.Second)
		}
		if got := l.Rate() >> 20; got != 48 {
			t.Errorf("%d MiB a second, want 48", got)
		}
	})
}
