package recipe

import (
	"context"
	"fmt"
	"slices"

	"tidal/roll/checks"
	"tidal/roll/clusterview"
	"tidal/roll/plans"
)

// Plan makes the plan of a roll from the view v. Beyond what plans.New has, it has the commands, the check
// "safe", and the outages and losses of all its stops. It fails if the options name an unknown node.
//
// plans.New only counts nodes when it forms its sets, and a profile knows more. For example, two servers of
// NATS may hold two replicas of one stream. Plan then makes the sets smaller.
func (c *Cluster) Plan(ctx context.Context, v *clusterview.View, o plans.Options) (*plans.Plan, error) {
	p, err := c.planSets(ctx, v, o)
	if err != nil {
		return nil, err
	}

	// The first check that blocks gives the hint. A paused pooler fails both of these, and only the hold knows why.
	p.Checks = append(p.Checks, c.checkHold(ctx, p.Pick(v))...)
	p.Checks = append(p.Checks, c.checkRoute(ctx, p.Pick(v))...)
	p.Checks = append(p.Checks, c.checkLogins(ctx, p.Pick(v))...)

	return p, nil
}

// CheckStops returns the checks of Plan and of CheckHandover. It leaves out the route, because a request there may write.
func (c *Cluster) CheckStops(ctx context.Context, v *clusterview.View, o plans.Options) ([]checks.Check, error) {
	p, err := c.planExactly(ctx, v, o)
	if err != nil {
		return nil, err
	}
	return slices.Concat(p.Checks, c.checkHold(ctx, p.Pick(v)), c.CheckHandover(ctx, p.Pick(v))), nil
}

func (c *Cluster) planSets(ctx context.Context, v *clusterview.View, o plans.Options) (*plans.Plan, error) {
	wanted, err := c.planExactly(ctx, v, o)
	if err != nil || !c.mayGainBySmallerSets(wanted) {
		return wanted, err
	}

	// A plan of single nodes shows which cost no size of set can avoid.
	o.MaxUnavailable = 1
	singly, err := c.planExactly(ctx, v, o)
	if err != nil || costsNoMore(wanted, singly) {
		return wanted, err
	}

	// The largest size that costs no more than that is taken.
	best := singly
	for size := min(wanted.Options.MaxUnavailable, len(v.Nodes)) - 1; size > 1 && best == singly; size-- {
		o.MaxUnavailable = size
		smaller, planErr := c.planExactly(ctx, v, o)
		if planErr == nil && costsNoMore(smaller, singly) {
			best = smaller
		}
	}
	best.Notes = append(best.Notes, fmt.Sprintf("The roll stops at most %d at a time instead of %d, because larger sets would cost a quorum.",
		best.Options.MaxUnavailable, wanted.Options.MaxUnavailable))
	return best, nil
}

func (c *Cluster) planExactly(ctx context.Context, v *clusterview.View, o plans.Options) (*plans.Plan, error) {
	p, err := plans.New(v, o)
	if err != nil {
		return nil, err
	}

	answers := c.askAbout(ctx, p, p.Pick(v))
	listHarms(p, answers)
	c.Config.Describe(p)
	p.Checks = append(p.Checks, c.judge(p, answers))
	p.Checks = append(p.Checks, c.uncheckedChecks(answers)...)
	p.Checks = append(p.Checks, c.Config.checkRestartInPlan(p)...)
	p.Checks = append(p.Checks, c.checkPendingChange(ctx, o, p.Pick(v))...)
	return p, nil
}

func (c *Cluster) mayGainBySmallerSets(p *plans.Plan) bool {
	hasChosenSets := slices.ContainsFunc(p.Nodes, func(n plans.Planned) bool { return n.Machine == "" && len(p.StopsWith(n.Node)) > 0 })
	hasCost := len(checks.Blocked(p.Checks)) > 0 || len(p.Outages) > 0 || len(p.Losses) > 0
	return c.Config.profile != nil && hasChosenSets && hasCost
}

// costsNoMore reports whether a plan is refused, and does harm, only where the baseline is and does too.
func costsNoMore(p, baseline *plans.Plan) bool {
	isNewlyRefused := len(checks.Blocked(p.Checks)) > 0 && len(checks.Blocked(baseline.Checks)) == 0
	return !isNewlyRefused && coversSubjects(baseline.Outages, p.Outages) && coversSubjects(baseline.Losses, p.Losses)
}

func coversSubjects(known, harms []plans.Harm) bool {
	subjects := map[string]bool{}
	for _, harm := range known {
		subjects[harm.Subject] = true
	}
	return !slices.ContainsFunc(harms, func(harm plans.Harm) bool { return !subjects[harm.Subject] })
}
