package recipe

// This file counts the further failures that a cluster would survive.

import (
	"slices"

	"tidal/roll/probed"
)

// groupCensus counts the nodes of a group that take part in its quorum.
type groupCensus struct{ serving, needed int }

// canLoseLocked returns probed.Cluster.CanLose.
func (s *Survey) canLoseLocked(cluster *probed.Cluster) *int {
	// A node that needs consent has something that no other node has. That holds also if the operator's file gives it.
	isBeyondCounting := func(n probed.Node) bool { return isUncertain(n.State) || n.NeedsConsent }
	hasAcceptedOutage := func(n surveyedNode) bool { return s.Accepted.AllowUnavailable && len(n.safe.value.Outages) > 0 }
	if len(cluster.Unlisted) > 0 || slices.ContainsFunc(cluster.Nodes, isBeyondCounting) || slices.ContainsFunc(s.mu.nodes, hasAcceptedOutage) {
		return nil
	}

	config := s.cluster.Config
	quorumDecides := config.quorumIsMajority || !config.ready.builtIn

	groups := map[string]groupCensus{}
	for i, node := range cluster.Nodes {
		answers := &s.mu.nodes[i].state.value
		if answers.node.OutsideQuorum {
			continue
		}

		census := groups[node.Group]
		if node.State == probed.Serving {
			census.serving++
		}

		census.needed = max(census.needed, answers.nodesNeeded)
		if quorumDecides && node.Group == "" {
			census.needed = cluster.Quorum
		}
		groups[node.Group] = census
	}

	return fewestSpareNodes(groups)
}

// fewestSpareNodes returns the spare nodes of the weakest group, or nil.
func fewestSpareNodes(groups map[string]groupCensus) *int {
	var spares []int
	hasSilentGroup := false

	for _, census := range groups {
		switch {
		case census.serving == 0:
			hasSilentGroup = true
		case census.needed == 0 || census.serving < census.needed:
			return nil
		default:
			spares = append(spares, census.serving-census.needed)
		}
	}
	if len(spares) == 0 {
		return nil
	}

	// A node that is down may not have told its group. If no other group misses it, its whole group may be gone.
	fewest := slices.Min(spares)
	if hasSilentGroup && fewest > 0 {
		return nil
	}

	return &fewest
}
