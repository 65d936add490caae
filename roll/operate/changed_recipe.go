package operate

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"tidal/node/kit/fault"
	"tidal/node/kit/phrase"
	"tidal/roll"
)

// This file deals with a recipe that the operator has edited while a roll is open.

// Capabilities implements roll.Cluster.
func (g recipeCluster) Capabilities() roll.Capabilities {
	capabilities := g.Cluster.Capabilities()
	capabilities.IncarnationSource = g.incarnationSource
	return capabilities
}

// incarnationSource tells a roll.Runner where a node is, and which probe reads its incarnation. The runner records
// both, so that it does not take the answer of an edited probe for a restart.
func (g recipeCluster) incarnationSource(node string) (address map[string]string, probe string) {
	keysOfProfiles := []string{"host", "port", "url", "http_port", "monitor"}
	ownKeys := slices.Collect(maps.Keys(g.target.Nodes[node]))

	address = map[string]string{}
	for _, key := range slices.Concat(keysOfProfiles, ownKeys) {
		value := g.Config.Value(node, key)
		isOnlyLabel := key == "zone" || key == "group"
		if value != "" && !isOnlyLabel {
			address[key] = value
		}
	}

	described := roll.Plan{Nodes: []roll.Planned{{Node: node}}}
	g.Config.Describe(&described)
	for _, command := range described.Commands {
		if command.What == "incarnation" {
			probe = command.Command
		}
	}
	return address, probe
}

// Undrain implements roll.Cluster. A node that has left the recipe must not keep a roll from being aborted, unless
// the recipe has a command that should have undrained it.
func (g recipeCluster) Undrain(ctx context.Context, node string, hold roll.Hold) error {
	_, isInRecipe := g.target.Nodes[node]
	if !isInRecipe && g.target.Undrain == nil {
		return nil
	}
	return g.Cluster.Undrain(ctx, node, hold)
}

// checkHasPlannedNodes refuses to resume a roll with other nodes than those of its plan. The checks before a stop
// refuse them too, but a roll that is at its last node would end without them, and skip a new node.
func (g recipeCluster) checkHasPlannedNodes(id uint64, p *roll.Plan) error {
	if p.Options.Certificates != "" { // A renewal looks at all nodes again after its roll.
		return nil
	}

	var changes []string
	for _, node := range p.Expected() {
		if _, isInRecipe := g.target.Nodes[node]; !isInRecipe {
			changes = append(changes, "node "+node+" is gone")
		}
	}
	for _, node := range slices.Sorted(maps.Keys(g.target.Nodes)) {
		if !slices.Contains(p.Expected(), node) {
			changes = append(changes, "node "+node+" is new")
		}
	}
	if len(changes) == 0 {
		return nil
	}

	err := fmt.Errorf("the recipe has other nodes than the plan of roll %d: %s", id, phrase.FirstFew(changes))
	return fault.WithHint(fault.WithCode(fault.Refused, err),
		"put the former nodes back into the recipe, and resume; or end the roll with `tidal roll abort`, and start a new one")
}
