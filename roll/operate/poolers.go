package operate

import (
	"context"
	"fmt"

	"tidal/node/api"
	"tidal/roll"
	"tidal/roll/checkname"
	"tidal/roll/recipe"
)

// This file deals with the poolers that hold their clients during a switchover.

// checkPoolerMachines blocks a roll that would patch or reboot the machine of a pooler.
func (g recipeCluster) checkPoolerMachines(ctx context.Context, rebooted []roll.Node) []roll.Check {
	for _, host := range g.Config.PoolerHosts() {
		if n := nodeOnHost(ctx, host, rebooted); n != nil {
			return []roll.Check{{
				Name:   checkname.Hold,
				Level:  roll.Block,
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
