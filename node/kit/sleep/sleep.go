package sleep

import (
	"context"
	"time"
)

// For waits for d, and reports whether ctx is still alive.
func For(ctx context.Context, d time.Duration) (alive bool) { return OrWake(ctx, d, nil) }

// OrWake is For, but also returns when wake receives or is closed.
func OrWake(ctx context.Context, d time.Duration, wake <-chan struct{}) (alive bool) {
	if d <= 0 {
		return ctx.Err() == nil
	}
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-t.C:
	case <-wake:
	case <-ctx.Done():
	}
	return ctx.Err() == nil
}
