package operate

import (
	"context"

	"tidal/roll"
	"tidal/roll/checkname"
	"tidal/roll/contexts"
	"tidal/roll/monitor"
	"tidal/roll/preflight"
	"tidal/roll/recipe"
)

// StopCheckOf returns what `tidal roll --only NODE` would check with the defaults of a generic target. The column MAY STOP
// then cannot promise a stop that the plan refuses.
func StopCheckOf(t contexts.Target) monitor.StopCheck {
	return func(ctx context.Context, nodes *recipe.Cluster, v *roll.View, id string) []roll.Check {
		checks, err := recipeCluster{Cluster: nodes, target: t}.checkStopOf(ctx, v, id)
		if err != nil {
			return []roll.Check{{Name: checkname.View, Level: roll.Block, Detail: err.Error()}}
		}
		return checks
	}
}

func (g recipeCluster) checkStopOf(ctx context.Context, v *roll.View, id string) ([]roll.Check, error) {
	if locked := g.CheckLock(ctx); len(locked) > 0 {
		return locked, nil
	}

	o, err := optionsOf(emptyRequest(g.target), g.target)
	if err != nil {
		return nil, err
	}
	o.Only = []string{id}

	checks, err := g.CheckStops(ctx, v, o)
	if err != nil {
		return nil, err
	}

	node, _ := v.Node(id) // CheckStops has refused any other id.
	return append(checks, preflight.CheckLogins(ctx, g.Cluster, &g.target.Settings, o, []roll.Node{*node})...), nil
}
