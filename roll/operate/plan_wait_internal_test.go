package operate

import (
	"testing"
	"testing/synctest"
	"time"

	"tidal/roll/checks"
	"tidal/roll/plans"
)

func TestPlanWaitsOnlyForStatesThatMayPass(t *testing.T) {
	lag := checks.Check{Level: checks.Block, MayPass: true}
	damage := checks.Check{Level: checks.Block}
	for name, test := range map[string]struct {
		checks        []checks.Check
		lasts, waited time.Duration
	}{
		"a short lag":         {[]checks.Check{lag}, 20 * time.Second, 20 * time.Second},
		"a lasting lag":       {[]checks.Check{lag}, time.Hour, time.Minute},
		"a lag beside damage": {[]checks.Check{lag, damage}, time.Hour, 0},
	} {
		synctest.Test(t, func(t *testing.T) {
			began := time.Now()
			makePlan := func() (*plans.Plan, error) {
				p := &plans.Plan{Options: plans.Options{Stall: time.Minute}}
				if time.Since(began) < test.lasts {
					p.Checks = test.checks
				}
				return p, nil
			}

			p, err := awaitPlan(t.Context(), makePlan, func(string) {})
			if err != nil || time.Since(began) != test.waited || (Refusal(p) == nil) != (test.lasts == test.waited) {
				t.Errorf("%s: after %s: %+v, %v", name, time.Since(began), p, err)
			}
		})
	}
}
