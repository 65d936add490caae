package roll_test

import (
	"context"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"tidal/node/kit/sleep"
	"tidal/roll"
	"tidal/roll/canary"
	"tidal/roll/plans"
)

// withRoute gives a roll a canary that always succeeds, and a route that behaves as attempt does.
func withRoute(attempt func() string) func(*roll.Runner) {
	return func(r *roll.Runner) {
		r.Canary = &canary.Canary{Every: time.Second, Around: time.Second, Attempt: func(context.Context, uint64) string { return "" }}
		r.Canary.Route = &canary.Canary{
			Address: "db:6432",
			Every:   500 * time.Millisecond,
			Attempt: func(context.Context, uint64) string { return attempt() },
		}
	}
}

func TestNoFurtherNodeStopsWhileTheRouteFails(t *testing.T) {
	for failsAfter, want := range map[int][]string{0: nil, 1: {"b"}, 3: {"b", "c", "a"}} {
		synctest.Test(t, func(t *testing.T) {
			s := newFakeCluster()
			report, err := s.run(t, plans.Options{MaxRefusals: 1000}, withRoute(func() string {
				s.mu.Lock()
				defer s.mu.Unlock()
				if len(s.touched) >= failsAfter {
					return "no server"
				}
				return ""
			}))

			s.wantTouched(t, want...)
			if err == nil || !strings.Contains(err.Error(), "the applications' route through db:6432 is failing: no server") {
				t.Errorf("the roll has ended with %v", err)
			}
			if report.Route.SinceFirstStep().Failed == 0 || report.Refused != 0 {
				t.Errorf("the route has %+v, and %d requests count as refused", report.Route, report.Refused)
			}
		})
	}
}

func TestAttemptsOnTheRouteKeepArrivingWhileOthersWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newFakeCluster()
		holdBegins := time.Now().Add(1200 * time.Millisecond)
		holdEnds := holdBegins.Add(15 * time.Second)

		var waited atomic.Int64
		report, err := s.run(t, plans.Options{}, withRoute(func() string {
			if time.Now().After(holdBegins) && time.Now().Before(holdEnds) {
				waited.Add(1)
				sleep.For(t.Context(), time.Until(holdEnds))
			}
			return ""
		}))

		total := report.Route.SinceFirstStep()
		if err != nil || waited.Load() != 30 || total.Failed > 0 || total.GapMS != 15200 || total.SlowestMS != 14700 {
			t.Errorf("%d attempts have waited, and the route has %+v: %v", waited.Load(), total, err)
		}
	})
}

func TestFailuresOnTheRouteCountTowardsTheLimit(t *testing.T) {
	const failures = 3
	for limit, want := range map[uint64][]string{failures - 1: {"b"}, failures: {"b", "c", "a"}} {
		synctest.Test(t, func(t *testing.T) {
			s := newFakeCluster()
			failed := 0
			_, err := s.run(t, plans.Options{MaxRefusals: limit}, withRoute(func() string {
				s.mu.Lock()
				defer s.mu.Unlock()
				if len(s.touched) == 0 || failed == failures {
					return ""
				}
				failed++
				return "no server"
			}))

			s.wantTouched(t, want...)
			if hasPaused := err != nil; hasPaused != (limit < failures) {
				t.Errorf("with the limit %d, the roll has ended with %v", limit, err)
			}
		})
	}
}
