package pace_test

import (
	"context"
	"runtime"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"tidal/node/internal/sys/pace"
)

// TestTurnstileKeepsTheRunQueueShort: a goroutine that yields must get many turns while a crowd passes.
func TestTurnstileKeepsTheRunQueueShort(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
	const crowd = 4000
	turnstile, start := pace.NewTurnstile(4, nil), make(chan struct{})
	var passed atomic.Int64
	var g sync.WaitGroup
	for range crowd {
		g.Go(func() {
			<-start
			turnstile.Pass(t.Context(), time.Hour)
			passed.Add(1)
		})
	}
	turns := 0
	for close(start); passed.Load() < crowd; turns++ {
		runtime.Gosched()
	}
	g.Wait()
	if turns < 200 || turnstile.InUse() {
		t.Errorf("%d turns beside %d goroutines; in use: %t", turns, crowd, turnstile.InUse())
	}
}

func TestTurnstileGivesUpAtTimeoutOrCancellation(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		closed, begun := pace.NewTurnstile(0, nil), time.Now()
		ctx, cancel := context.WithTimeout(t.Context(), 3*time.Second)
		defer cancel()
		for _, want := range []time.Duration{2 * time.Second, 3 * time.Second} {
			if closed.Pass(ctx, 2*time.Second) || time.Since(begun) != want {
				t.Errorf("it returned after %v, want false after %v", time.Since(begun), want)
			}
		}
	})
}

func TestTurnstileBrakeDelaysCallers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		begun := time.Now()
		turnstile := pace.NewTurnstile(1, func() bool { return time.Since(begun) < 250*time.Millisecond })
		for _, want := range []int64{200, 250, 250} {
			if !turnstile.Pass(t.Context(), time.Second) || time.Since(begun).Milliseconds() != want {
				t.Errorf("it returned after %v, want true after %d ms", time.Since(begun), want)
			}
		}
	})
}

// Only a queue that is both long and slow counts, and only for a second.
func TestTurnstileIsCrowdedOnlyWithLongSlowQueue(t *testing.T) {
	for _, c := range []struct {
		waiters int
		wait    time.Duration
		want    bool
	}{{100, time.Second, true}, {10, time.Second, false}, {100, 100 * time.Millisecond, false}} {
		synctest.Test(t, func(t *testing.T) {
			closed := pace.NewTurnstile(0, nil)
			var g sync.WaitGroup
			for range c.waiters {
				g.Go(func() { closed.Pass(t.Context(), c.wait) })
			}
			g.Wait()
			if closed.Crowded() != c.want {
				t.Errorf("%+v: crowded is %t", c, !c.want)
			}
			<-time.After(time.Second)
			if closed.Crowded() {
				t.Errorf("%+v: it stays crowded", c)
			}
		})
	}
}
