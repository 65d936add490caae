package roll_test

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"tidal/node/api"
	"tidal/roll"
	"tidal/roll/canary"
	"tidal/roll/plans"
)

// A pause request does not wait for the canary, before the first
// node or after the last.
func TestPauseRequestDoesNotWaitForCanary(t *testing.T) {
	for _, tc := range []struct {
		name   string
		at     string // what the journal noted last, when the pause is asked for
		told   []string
		status string
	}{
		{"before the first node", "", nil, "paused"},
		{"after the last node", "a done", []string{"b", "c", "a"}, "done"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s, stop := newFakeCluster(), make(chan struct{})
				var asked time.Time
				report, err := s.run(t, plans.Options{}, func(r *roll.Runner) {
					r.Stop = stop
					r.Canary = &canary.Canary{Every: 250 * time.Millisecond, Around: time.Minute, Attempt: func(context.Context, uint64) string {
						s.mu.Lock()
						defer s.mu.Unlock()
						if s.last() == tc.at && asked.IsZero() {
							asked = time.Now()
							close(stop)
						}
						return ""
					}}
				})
				s.wantTouched(t, tc.told...)
				if took := time.Since(asked); asked.IsZero() || took > time.Second {
					t.Errorf("it ended %v after it was asked to pause", took)
				}
				if report.Status != tc.status || s.roll.Status != api.RollStatus(tc.status) {
					t.Errorf("it is %s, and the journal says %s: %v", report.Status, s.roll.Status, err)
				}
				trouble, paused := errors.AsType[*roll.TroubleError](err)
				if (tc.status == "paused" && (!paused || trouble.Why != "asked to pause")) || (tc.status == "done" && err != nil) {
					t.Errorf("%v", err)
				}
				if tc.status == "done" && !strings.Contains(s.events[len(s.events)-1].Note, "instead of 1m0s: asked to stop") {
					t.Errorf("the report does not mention the shortened canary: %+v", s.events)
				}
			})
		})
	}
}

// The probes call every node ready, and the limit of refusals is far away.
func TestNoFurtherNodeStopsWhileTheCanaryIsFailing(t *testing.T) {
	for _, tc := range []struct {
		name             string
		outage           time.Duration // of the canary, from the first restart
		allowUnavailable bool
		restarted        []string
	}{
		{"a lasting outage", time.Hour, false, []string{"b"}},
		{"a short outage", 20 * time.Second, false, []string{"b", "c", "a"}},
		{"an accepted outage", time.Hour, true, []string{"b", "c", "a"}},
	} {
		synctest.Test(t, func(t *testing.T) {
			s := newFakeCluster()
			var outageEnds time.Time
			s.restarts = func(_ *fakeCluster, id string) error {
				if id == "b" {
					outageEnds = time.Now().Add(tc.outage)
				} else if time.Now().Before(outageEnds) && !tc.allowUnavailable {
					t.Errorf("%s: node %s stops during the outage", tc.name, id)
				}
				return nil
			}
			attempt := func(context.Context, uint64) string {
				s.mu.Lock()
				defer s.mu.Unlock()
				if time.Now().Before(outageEnds) {
					return "no primary"
				}
				return ""
			}

			options := plans.Options{MaxRefusals: 1000, AllowUnavailable: tc.allowUnavailable}
			_, err := s.run(t, options, func(r *roll.Runner) { r.Canary = &canary.Canary{Every: time.Second, Attempt: attempt} })
			s.wantTouched(t, tc.restarted...)
			if len(tc.restarted) == 1 && (err == nil || !strings.Contains(err.Error(), "the canary is failing: no primary")) {
				t.Errorf("%s: the roll ended with: %v", tc.name, err)
			}
		})
	}
}
