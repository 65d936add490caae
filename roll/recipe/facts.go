package recipe

import (
	"context"
	"errors"

	"tidal/roll"
	"tidal/roll/internal/facts"
	"tidal/roll/internal/system"
)

// Facts returns what the profile knows about the nodes, for their comparison by a roll.Runner. It returns nil if the
// recipe has no profile.
func (c *Cluster) Facts() facts.Source {
	if c.Config.profile == nil {
		return nil
	}
	return profileFacts{Source: c.builtIn(), cluster: c}
}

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

// UseTolerance tells the profile which losses the operator has accepted for the running roll.
func (p profileFacts) UseTolerance(tolerates facts.Tolerance) { p.cluster.tolerates.Store(&tolerates) }

// acceptsLoss implements system.Recipe.Tolerance.
func (c *Cluster) acceptsLoss(kind, name string) bool {
	tolerates := c.tolerates.Load()
	return tolerates != nil && (*tolerates)(kind, name)
}

// CheckDamage asks the system whether each node could stop alone, and disregards what that stop would cost.
func (p profileFacts) CheckDamage(ctx context.Context, plan *roll.Plan, nodes []roll.Node) roll.Check {
	oneAtATime := roll.Plan{Profile: plan.Profile, Options: roll.Options{Skip: plan.Options.Skip}}
	for i, planned := range plan.Nodes {
		oneAtATime.Nodes = append(oneAtATime.Nodes, roll.Planned{Node: planned.Node, Ready: planned.Ready, Set: i + 1})
	}

	questionAbout := func(n *roll.Node) system.Question {
		question := p.cluster.questionFor(&oneAtATime, n)
		question.IsLastLook = true
		return question
	}
	for _, answer := range p.cluster.askEach(ctx, nodes, questionAbout) {
		if answer.err != nil {
			return p.cluster.refusalCheck(answer.node, answer.err)
		}
	}
	return roll.Check{Level: roll.OK}
}
