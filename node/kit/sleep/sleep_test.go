package sleep_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"tidal/node/kit/sleep"
)

func TestSleepEndsWithItsTimeItsWakeUpOrItsContext(t *testing.T) {
	for _, tt := range []struct {
		length, wakeAt, want time.Duration
		alive                bool
	}{
		{time.Second, time.Hour, time.Second, true},
		{time.Hour, time.Second, time.Second, true},
		{time.Hour, time.Hour, time.Minute, false},
		{-time.Second, time.Hour, 0, true},
	} {
		synctest.Test(t, func(t *testing.T) {
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			wake, begun := make(chan struct{}), time.Now()
			time.AfterFunc(tt.wakeAt, func() { close(wake) })
			if alive := sleep.OrWake(ctx, tt.length, wake); alive != tt.alive || time.Since(begun) != tt.want {
				t.Errorf("%+v: got %t after %v", tt, alive, time.Since(begun))
			}
		})
	}
}
