package notify_test

import (
	"testing"
	"testing/synctest"
	"time"

	"tidal/node/internal/sys/notify"
)

func TestTicksCoincideWheneverTheirWaitsBegin(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		want := time.Now().Add(time.Second) // a bubble's clock starts at midnight
		first := notify.Tick(time.Second)
		<-time.After(777 * time.Millisecond)
		for i, tick := range []<-chan time.Time{first, notify.Tick(time.Second), notify.Tick(250 * time.Millisecond)} {
			if got := <-tick; !got.Equal(want) {
				t.Errorf("tick %d came at %v, want %v", i, got, want)
			}
		}
	})
}
