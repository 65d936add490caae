package router

import (
	"fmt"
	"runtime"
	"testing"
	"testing/synctest"
	"time"

	"tidal/node/api"
	"tidal/node/internal/sys/quota"
)

func TestFloodOfOneTableDoesNotStandBeforeAnotherAtTheTurnstile(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a := newAdmission(func() bool { return true }, nil) // the brake gives each round a duration
		a.writes.used.Store(pacedFrom)
		hold := func(table string, role api.Role) (time.Duration, error) {
			begun := time.Now()
			share := a.ticket(api.OpPut, quota.Holder{Client: api.Principal{Role: role}, Table: table}, 1)
			defer share.release()
			err := share.hold(t.Context(), "a")
			return time.Since(begun), err
		}
		round, _ := hold("other", api.RoleWriter)
		for range 100 * perRound * runtime.GOMAXPROCS(0) {
			go func() { _, _ = hold("busy", api.RoleWriter) }() // most are refused
		}
		synctest.Wait()
		if took, err := hold("other", api.RoleWriter); err != nil || took > (queuedRounds+1)*round {
			t.Errorf("a round takes %v, and the other table's request took %v: %v", round, took, err)
		}
		if took, err := hold("busy", api.RoleAdmin); err != nil || took > (queuedRounds+2)*round {
			t.Errorf("a round takes %v, and the admin's request took %v: %v", round, took, err)
		}
		<-time.After(2 * maxDelay)
	})
}

func TestFloodOfOneTableRefusesNoReadOfThousandsOfOthers(t *testing.T) {
	a := newAdmission(func() bool { return false }, nil)
	var flood []*ticket
	for range 10 {
		large := a.ticket(api.OpQuery, quota.Holder{Table: "busy"}, api.MaxRequestBytes)
		_ = large.hold(t.Context(), "a") // the later ones are refused
		flood = append(flood, &large)
	}
	for i := range 2000 {
		small := a.ticket(api.OpGet, quota.Holder{Table: fmt.Sprint("t", i)}, 1)
		if err := small.hold(t.Context(), "a"); err != nil {
			t.Fatalf("table %s: %v", small.holder.Table, err)
		}
		small.release()
	}
	for _, large := range flood {
		large.release()
	}
	if left := len(a.reads.byHolder) + len(a.reads.byTable) + len(a.reads.queues); left > 0 || a.reads.used.Load() != 0 {
		t.Errorf("%d shares and %d bytes are left", left, a.reads.used.Load())
	}
}
