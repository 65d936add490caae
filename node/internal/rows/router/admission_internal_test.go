package router

import (
	"fmt"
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
		round, _ := hold("other")
		for range 100 * perRound * runtime.GOMAXPROCS(0) {
			go func() { _, _ = hold("busy") }() // most are refused
		}
		synctest.Wait()
		if took, err := hold("other"); err != nil || took > (queuedRounds+1)*round {
			t.Errorf("a round takes %v, and the other table's request took %v: %v", round, took, err)
		}
		<-time.After(2 * maxDelay)
	})
}

func TestFloodOfOneTableRefusesNoReadOfThousandsOfOthers(t *testing.T) {
	a := newAdmission(func() bool { return false })
	var flood []*ticket
	for range 10 {
		large := a.ticket(api.OpQuery, "busy", api.MaxRequestBytes)
		_ = large.hold(t.Context(), "a") // the later ones are refused
		flood = append(flood, &large)
	}
	for i := range 2000 {
		small := a.ticket(api.OpGet, fmt.Sprint("t", i), 1)
		small.join()
		if err := small.check("a"); err != nil {
			t.Fatalf("table %s: %v", small.name, err)
		}
		small.leave()
	}
	for _, large := range flood {
		large.release()
	}
	if len(a.reads.tables) > 0 || a.reads.used.Load() != 0 {
		t.Errorf("%d shares and %d bytes are left", len(a.reads.tables), a.reads.used.Load())
	}
}
