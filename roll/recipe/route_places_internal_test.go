package recipe

import (
	"context"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"tidal/roll/internal/system"
)

func TestStalledRouteGetsOnlyOneFurtherConnectionAMinute(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		places := newRoutePlaces()
		var connections atomic.Int64
		hang := func(ctx context.Context) error {
			connections.Add(1)
			<-ctx.Done()
			return ctx.Err()
		}

		// hangFor starts far more attempts than there are places, and returns how many of them have connected.
		hangFor := func(length time.Duration) int64 {
			ctx, cancel := context.WithTimeout(t.Context(), length)
			defer cancel()
			connections.Store(0)

			var attempts sync.WaitGroup
			for range 3 * system.RouteConnections {
				attempts.Go(func() { _ = places.try(ctx, hang) })
			}
			<-time.After(length - time.Second)
			count := connections.Load()
			attempts.Wait()

			return count
		}

		if got := hangFor(5 * time.Minute); got != system.RouteConnections+4 {
			t.Errorf("%d connections in five minutes, want %d", got, system.RouteConnections+4)
		}

		if err := places.try(t.Context(), func(context.Context) error { return nil }); err != nil {
			t.Fatal(err)
		}
		if got := hangFor(10 * time.Second); got != system.RouteConnections {
			t.Errorf("%d connections after a success, want all %d places", got, system.RouteConnections)
		}
	})
}
