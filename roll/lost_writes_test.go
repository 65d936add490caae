package roll_test

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"tidal/roll"
	"tidal/roll/canary"
	"tidal/roll/plans"
)

// withLostWrites gives a runner a canary that always succeeds, and whose search for its writes has that result.
func withLostWrites(search func() (uint64, error)) func(*roll.Runner) {
	return func(r *roll.Runner) {
		r.Canary = &canary.Canary{
			Every:      time.Second,
			Attempt:    func(context.Context, uint64) string { return "" },
			LostWrites: func(context.Context) (uint64, error) { return search() },
		}
	}
}

func TestRollIsDoneOnlyIfTheCanarysWritesAreKnownToBeThere(t *testing.T) {
	noPrimary := errors.New("no primary")
	for _, tc := range []struct {
		name        string
		lost        uint64
		silentFor   time.Duration
		status, why string
	}{
		{"all are there", 0, 0, "done", ""},
		{"the answer takes a while", 0, 10 * time.Second, "done", ""},
		{"some are lost", 3, 0, "paused", "has lost 3 of the writes"},
		{"there is no answer", 0, time.Hour, "paused", "it is unknown whether"},
	} {
		synctest.Test(t, func(t *testing.T) {
			var firstSearch time.Time
			report, err := newFakeCluster().run(t, plans.Options{}, withLostWrites(func() (uint64, error) {
				if firstSearch.IsZero() {
					firstSearch = time.Now()
				}
				if time.Since(firstSearch) < tc.silentFor {
					return 0, noPrimary
				}
				return tc.lost, nil
			}))

			if report.Status != tc.status || !strings.Contains(report.Why, tc.why) || (err == nil) != (tc.status == "done") {
				t.Errorf("%s: the roll is %s: %v", tc.name, report.Status, err)
			}
			saysUnchecked := strings.Contains(report.Canary.Unknown, noPrimary.Error())
			if report.Canary.LostWrites != tc.lost || saysUnchecked != (tc.silentFor == time.Hour) {
				t.Errorf("%s: the report has %+v", tc.name, report.Canary)
			}
		})
	}
}

func TestTimeAfterTheLastAttemptIsNoGap(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		report, err := newFakeCluster().run(t, plans.Options{}, withLostWrites(func() (uint64, error) {
			<-time.After(time.Minute)
			return 0, nil
		}))
		if err != nil || report.Canary.After.GapMS > 1000 {
			t.Errorf("%v: %+v", err, report.Canary)
		}
	})
}

func TestCanaryMayFailInAnAcceptedOutageUnlessALimitIsSet(t *testing.T) {
	for _, tc := range []struct {
		outages []plans.Harm
		limit   uint64
		status  string
	}{
		{[]plans.Harm{{Subject: "shard 0-5460"}}, 0, "done"},
		{[]plans.Harm{{Subject: "shard 0-5460"}}, 1, "paused"},
		{nil, 0, "paused"},
	} {
		synctest.Test(t, func(t *testing.T) {
			report, _ := newFakeCluster().run(t, plans.Options{AllowUnavailable: true, MaxRefusals: tc.limit}, func(r *roll.Runner) {
				r.Plan.Outages = tc.outages
				r.Canary = &canary.Canary{Every: time.Second, Attempt: func(_ context.Context, n uint64) string {
					return map[uint64]string{3: "down", 4: "down"}[n]
				}}
			})
			if report.Status != tc.status {
				t.Errorf("%+v: the roll is %s: %s", tc, report.Status, report.Why)
			}
		})
	}
}

func TestLossThatThePlanListsIsReportedButFailsNoRoll(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		report, err := newFakeCluster().run(t, plans.Options{AllowDataLoss: true}, func(r *roll.Runner) {
			withLostWrites(func() (uint64, error) { return 3, nil })(r)
			r.Plan.Losses = []plans.Harm{{Subject: "stream CACHE"}}
		})
		if err != nil || report.Canary.LostWrites != 3 {
			t.Errorf("%v: %+v", err, report.Canary)
		}
	})
}

func TestLossOfUnloggedTablesExcusesNoLostRow(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, err := newFakeCluster().run(t, plans.Options{AllowDataLoss: true}, func(r *roll.Runner) {
			withLostWrites(func() (uint64, error) { return 3, nil })(r)
			r.Plan.Profile = "patroni"
			r.Plan.Losses = []plans.Harm{{Subject: "the unlogged tables of the database app"}}
		})
		wantPause(t, err, "has lost 3 of the writes", "")
	})
}

// The canary of a resumed roll is new, and cannot find the loss again.
func TestLossBeforeAPauseFailsTheResumedRollToo(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newFakeCluster()
		first, _ := s.run(t, plans.Options{PauseAfter: 1}, withLostWrites(func() (uint64, error) { return 2, nil }))
		if !first.Failed || !strings.Contains(first.Why, "has lost 2") {
			t.Fatalf("the pause hides the loss: %+v", first)
		}

		s.next()
		second, err := s.run(t, plans.Options{}, withLostWrites(func() (uint64, error) { return 0, nil }))
		if err == nil || second.Status != "paused" || second.Canary.LostWrites != 2 {
			t.Errorf("the resumed roll is %s with %+v: %v", second.Status, second.Canary, err)
		}
	})
}
