package recipe

import (
	"context"
	"errors"

	"tidal/roll"
	"tidal/roll/internal/facts"
	"tidal/roll/internal/system"
)

// profileFacts frees the profile's texts of the recipe's secrets, because they may come from a server.
type profileFacts struct {
	facts.Source

	cluster *Cluster
}

// Facts implements facts.Source.
func (p profileFacts) Facts(ctx context.Context, node string) facts.Set {
	set := p.Source.Facts(ctx, node)
	for i, unread := range set.Unread {
		set.Unread[i].Why = p.cluster.profileError(errors.New(unread.Why)).Error()
	}
	return set
}

// acceptsLoss implements system.Recipe.Tolerance.
func (c *Cluster) acceptsLoss(kind, name string) bool {
	tolerates := c.tolerates.Load()
	return tolerates != nil && (*tolerates)(kind, name)
}

// checkDamage asks the system whether each node could stop alone, and disregards what that stop would cost.
func (c *Cluster) checkDamage(ctx context.Context, plan *roll.Plan, nodes []roll.Node) roll.Check {
	oneAtATime := roll.Plan{Profile: plan.Profile, Options: roll.Options{Skip: plan.Options.Skip}}
	for i, planned := range plan.Nodes {
		oneAtATime.Nodes = append(oneAtATime.Nodes, roll.Planned{Node: planned.Node, Ready: planned.Ready, Set: i + 1})
	}

	questionAbout := func(n *roll.Node) system.Question {
		question := c.questionFor(&oneAtATime, n)
		question.IsLastLook = true
		return question
	}
	for _, answer := range c.askEach(ctx, nodes, questionAbout) {
		if answer.err != nil {
			return c.refusalCheck(answer.node, answer.err)
		}
	}
	return roll.Check{Level: roll.OK}
}
