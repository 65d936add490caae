package operate

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"tidal/roll/checks"
	"tidal/roll/clusterview"
	"tidal/roll/plans"
	"tidal/roll/store"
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

// interruptedCluster gets an interrupt while it answers the questions of a plan.
type interruptedCluster struct {
	storeCluster

	interrupt func()
}

func (interruptedCluster) View(context.Context) (*clusterview.View, error) {
	return &clusterview.View{}, nil
}

func (c interruptedCluster) plan(context.Context, *clusterview.View, plans.Options, *store.Binary) (*plans.Plan, error) {
	c.interrupt()
	return &plans.Plan{Checks: []checks.Check{{Level: checks.Block, Detail: "node a does not answer"}}}, nil
}

func TestInterruptedPlanBlamesNoNode(t *testing.T) {
	ctx, interrupt := context.WithCancel(t.Context())
	defer interrupt()
	session := &Session{cluster: interruptedCluster{interrupt: interrupt}}

	p, err := session.plan(ctx, plans.Options{Switchover: &plans.Switchover{}}, nil)
	if p != nil || !errors.Is(err, context.Canceled) {
		t.Errorf("the plan is %+v, and the error is %v", p, err)
	}
}
