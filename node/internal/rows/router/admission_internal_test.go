package router

import (
	"runtime"
	"testing"
	"testing/synctest"
	"time"

	"tidal/node/api"
)

func TestFloodOfOneTableDoesNotStandBeforeAnotherAtTheTurnstile(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a := newAdmission(func() bool { return true }) // the brake gives each round a duration
		a.writes.used.Store(pacedFrom)
		hold := func(table string) (time.Duration, error) {
			begun := time.Now()
			share := a.ticket(api.OpPut, table, 1)
			defer share.release()
			err := share.hold(t.Context(), "a")
			return time.Since(begun), err
		}
		other := "other"
		for a.ticket(api.OpPut, other, 1).table == a.ticket(api.OpPut, "busy", 1).table { // the hashes may collide
			other += "+"
		}
		round, _ := hold(other)
		for range 100 * perRound * runtime.GOMAXPROCS(0) {
			go func() { _, _ = hold("busy") }() // most are refused
		}
		synctest.Wait()
		if took, err := hold(other); err != nil || took > (queuedRounds+1)*round {
			t.Errorf("a round takes %v, and the other table's request took %v: %v", round, took, err)
		}
		<-time.After(2 * maxDelay)
	})
}
