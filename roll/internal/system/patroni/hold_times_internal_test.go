package patroni

import (
	"testing"
	"testing/synctest"
	"time"

	"tidal/roll/internal/machine"
	"tidal/roll/internal/system"
	"tidal/roll/reports"
)

// timesOfHold returns what a pooler of the holdScene says after a step.
func timesOfHold(step string) machine.HoldTimes {
	at := func(milliseconds int) time.Duration { return time.Hour + time.Duration(milliseconds)*time.Millisecond }

	if step == "hold" {
		return machine.HoldTimes{Began: at(0), Drained: at(100), Reported: at(130)}
	}
	return machine.HoldTimes{Began: at(0), Drained: at(100), LastAstray: at(2300), Resumed: at(2500), Reported: at(9000)}
}

func TestHoldIsSplitAtThePromotionAndNotAtPatronisAnswer(t *testing.T) {
	for name, c := range map[string]struct {
		answer, promotion time.Duration
		systemMS, routeMS int64
	}{
		"the answer is late":       {2 * time.Second, 1200 * time.Millisecond, 1200, 970},
		"the answer is early":      {time.Second, 1500 * time.Millisecond, 1500, 670},
		"the guard sees it sooner": {2 * time.Second, 2400 * time.Millisecond, 2170, 0},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				scene, recorded := newHoldScene(t)
				recorded.promotionPatience = promotionPatience
				scene.answerTime = c.answer
				scene.promotionTime = c.promotion

				began := time.Now()
				if err := recorded.HandOver(t.Context(), system.HandoverRequest{Leader: "a", Preferred: []string{"b", "c"}}); err != nil {
					t.Fatal(err)
				}

				wanted := reports.Hold{Pooler: "two:6432", TotalMS: 2500, TransactionsMS: 100, SystemMS: c.systemMS, RouteMS: c.routeMS, TidalMS: 230}
				if len(scene.holds) != 2 || scene.holds[1] != wanted {
					t.Errorf("the holds are %+v, want %+v as the second", scene.holds, wanted)
				}
				if took := time.Since(began); took < c.answer {
					t.Errorf("the handover has ended after %s, with its request still open", took)
				}
			})
		})
	}
}

func TestWaitForASlowerPoolerCountsAsTidalsPartOfTheHold(t *testing.T) {
	scene, recorded := newHoldScene(t)
	answerAfter := func(step string, received time.Time) []poolerAnswer {
		return []poolerAnswer{{received: received, processes: []machine.PoolerProcess{{Hold: machine.HoldWasRouted, Times: timesOfHold(step)}}}}
	}

	confirmed := time.Now()
	requested := confirmed.Add(400 * time.Millisecond)
	held := &heldSwitchover{cluster: recorded}
	held.times = switchoverTimes{holding: answerAfter("hold", confirmed), requested: requested, promoted: requested.Add(time.Second)}
	held.reportHolds(answerAfter("end", time.Time{}))

	if len(scene.holds) != 1 || scene.holds[0].TidalMS != 630 || scene.holds[0].RouteMS != 770 {
		t.Errorf("the holds are %+v, want 630 ms for tidal and 770 ms for the route", scene.holds)
	}
}
