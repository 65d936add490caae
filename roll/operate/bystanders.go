package operate

import (
	"context"
	"fmt"
	"slices"

	"tidal/node/api"
	"tidal/roll"
	"tidal/roll/checks"
	"tidal/roll/clusterview"
	"tidal/roll/contexts"
	"tidal/roll/monitor"
	"tidal/roll/plans"
	"tidal/roll/recipe"
	"tidal/roll/recipe/probed"
)

// This file first deals with the members of a cluster that its recipe lacks. A reboot would stop such a member without a
// handover, and without asking whether it may stop.

// checkBystanders looks for what a reboot would stop although it is no node: unlisted members, and poolers.
func (g recipeCluster) checkBystanders(ctx context.Context, rebooted []clusterview.Node) []checks.Check {
	return append(g.checkUnlisted(ctx, rebooted), g.checkPoolerMachines(ctx, rebooted)...)
}

// checkUnlisted returns a check for each member that the recipe lacks. rebooted has the nodes whose machines reboot,
// which may be those of another cluster.
func (g recipeCluster) checkUnlisted(ctx context.Context, rebooted []clusterview.Node) []checks.Check {
	members, err := g.UnlistedMembers(ctx)
	if err != nil {
		return []checks.Check{{Name: checks.Unlisted, Level: checks.Unknown, Detail: "not checked: whether the recipe lacks a member: " + err.Error()}}
	}
	return judgeUnlisted(ctx, g.target, members, rebooted)
}

// judgeUnlisted blocks for a member on a machine that reboots, and warns of any other.
func judgeUnlisted(ctx context.Context, t contexts.Target, members []probed.Member, rebooted []clusterview.Node) []checks.Check {
	var results []checks.Check
	for _, unlisted := range monitor.DescribeUnlisted(t, members) {
		check := checks.Check{Name: checks.Unlisted, Level: checks.Warn, Detail: unlisted.Warning()}

		if unlisted.Host == "" && len(rebooted) > 0 {
			check.Detail = fmt.Sprintf("the recipe lacks %s, so a reboot may stop it without a handover; %s", unlisted.Member, unlisted.Advice)
		} else if n := nodeOnHost(ctx, unlisted.Host, rebooted); n != nil {
			check.Level = checks.Block
			check.Detail = fmt.Sprintf("a reboot of %s would also stop %s, which the recipe lacks; %s", hostOf(n.Address), unlisted.Member, unlisted.Advice)
			check.Hint = "add that line and start a new roll, after `tidal roll abort` if one is open. If the member is gone for good, remove it from its cluster"
		}
		results = append(results, check)
	}
	return results
}

// refuseIncompleteRoll turns the warnings of unlisted members into refusals if a roll is meant for the whole cluster. A
// delivery of certificates is not refused, because the listed nodes need theirs in any case.
func refuseIncompleteRoll(o *plans.Options, results []checks.Check) []checks.Check {
	if len(o.Only) > 0 || o.Certificates != "" {
		return results
	}

	for i := range results {
		if check := &results[i]; check.Name == checks.Unlisted && check.Level == checks.Warn {
			check.Level = checks.Block
			check.Hint = "add that line, or remove the member from its cluster if it is gone for good; to roll only some nodes, name them with --only"
		}
	}
	return results
}

// nodeOnHost returns the first of the nodes that runs on a host, or nil.
func nodeOnHost(ctx context.Context, host string, nodes []clusterview.Node) *clusterview.Node {
	if len(nodes) == 0 {
		return nil
	}
	m := machines{}
	m.resolve(ctx, append(addressesOf(&clusterview.View{Nodes: nodes}), host))

	at := slices.IndexFunc(nodes, func(n clusterview.Node) bool { return m.same(n.Address, host) })
	if at < 0 {
		return nil
	}
	return &nodes[at]
}

// checkBystandersOfNeighbour is checkBystanders for a cluster that shares the machines.
func checkBystandersOfNeighbour(ctx context.Context, name string, neighbour cluster, rebooted []clusterview.Node) []checks.Check {
	results := neighbour.checkBystanders(ctx, rebooted)
	for i := range results {
		results[i].Name = name + "/" + results[i].Name
	}
	return results
}

// checkBystandersBeforeEachReboot makes the runner repeat those checks, because a member may join during a roll. They come
// before the runner's other question, whose answer must be recent.
func (w *Session) checkBystandersBeforeEachReboot(r *roll.Runner, neighbours map[string]cluster) {
	if !r.Plan.Options.Reboots() {
		return
	}

	checkSafe := r.Safe
	r.Safe = func(ctx context.Context, nodes []clusterview.Node) checks.Check {
		results := w.cluster.checkBystanders(ctx, nodes)
		for _, name := range r.Plan.Options.SharesHosts {
			if neighbour, isOpen := neighbours[name]; isOpen {
				results = append(results, checkBystandersOfNeighbour(ctx, name, neighbour, nodes)...)
			}
		}

		if blocking := checks.Blocked(results); len(blocking) > 0 {
			return blocking[0]
		}
		return checkSafe(ctx, nodes)
	}
}

// The rest of this file deals with the poolers that hold their clients during a switchover.

// checkPoolerMachines blocks a roll that would patch or reboot the machine of a pooler.
func (g recipeCluster) checkPoolerMachines(ctx context.Context, rebooted []clusterview.Node) []checks.Check {
	for _, host := range g.Config.PoolerHosts() {
		if n := nodeOnHost(ctx, host, rebooted); n != nil {
			return []checks.Check{{
				Name:   checks.Hold,
				Level:  checks.Block,
				Detail: fmt.Sprintf("the pooler on %s would lose its clients, because this roll patches or reboots that machine with node %s", host, n.ID),
				Hint: "move the pooler to a machine of its own, or leave that node out with --skip. " +
					"To accept the failed queries, take the pooler out of the value poolers",
			}}
		}
	}
	return nil
}

// warnOfPausedPoolers names the paused poolers of the clusters that take part in a roll. A roll that was killed may have
// left one behind.
func (w *Session) warnOfPausedPoolers(ctx context.Context, r *api.Roll) {
	clusters := []*recipe.Cluster{w.Recipe}
	if p, err := PlanOf(r); err == nil {
		for _, name := range p.Options.SharesHosts {
			if neighbour, openErr := w.openNeighbour(name); openErr == nil {
				defer neighbour.Journal.Close()
				clusters = append(clusters, neighbour.Recipe)
			}
		}
	}

	for _, each := range clusters {
		if each != nil {
			for _, paused := range each.PausedPoolers(ctx) {
				w.Display.Notef("warning: %s", paused.Text)
			}
		}
	}
}
