package operate

import (
	"testing"
	"testing/synctest"
	"time"

	"tidal/roll"
)

func TestPlanWaitsOnlyForStatesThatMayPass(t *testing.T) {
	lag := roll.Check{Level: roll.Block, MayPass: true}
	damage := roll.Check{Level: roll.Block}
	for name, test := range map[string]struct {
		checks        []roll.Check
		lasts, waited time.Duration
	}{
		"a short lag":         {[]roll.Check{lag}, 20 * time.Second, 20 * time.Second},
		"a lasting lag":       {[]roll.Check{lag}, time.Hour, time.Minute},
		"a lag beside damage": {[]roll.Check{lag, damage}, time.Hour, 0},
	} {
		synctest.Test(t, func(t *testing.T) {
			began := time.Now()
			makePlan := func() (*roll.Plan, error) {
				p := &roll.Plan{Options: roll.Options{Stall: time.Minute}}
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
