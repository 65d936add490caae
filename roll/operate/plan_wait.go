package operate

import (
	"context"
	"slices"
	"time"

	"tidal/node/kit/sleep"
	"tidal/roll"
)

// replanInterval is the pause before a plan is made again.
const replanInterval = 2 * time.Second

// awaitPlan calls makePlan again while only passing states block the plan, such as a delay of replay. A running roll would
// wait --stall for those, and a timer that starts one should not lose its window either. It returns the last plan, which
// may still be blocked. tell prints a message for the operator.
func awaitPlan(ctx context.Context, makePlan func() (*roll.Plan, error), tell func(string)) (*roll.Plan, error) {
	began := time.Now()
	p, err := makePlan()
	if err == nil && isBlockedOnlyForNow(p) {
		tell("waiting up to " + p.Options.Stall.String() + " before the roll begins: " + roll.Blocked(p.Checks)[0].Detail)
	}

	for err == nil && isBlockedOnlyForNow(p) && time.Since(began) < p.Options.Stall {
		if !sleep.For(ctx, replanInterval) {
			return nil, ctx.Err()
		}
		p, err = makePlan()
	}
	return p, err
}

func isBlockedOnlyForNow(p *roll.Plan) bool {
	blocking := roll.Blocked(p.Checks)
	return len(blocking) > 0 && !slices.ContainsFunc(blocking, func(c roll.Check) bool { return !c.MayPass })
}
