package meta

import (
	"slices"
	"strconv"

	"tidal/node/api"
	"tidal/node/internal/format/wire"
)

// Replicas describes the replicas of a table for the API.
func (v *View) Replicas(info *wire.Table) []api.Replica {
	out := make([]api.Replica, 0, len(info.Replicas))
	for _, r := range info.Replicas {
		live := v.Live(r.Node) && !v.Lost(r)
		out = append(out, api.Replica{Node: r.Node, ID: strconv.FormatUint(r.ID, 16), Voter: r.Voter, Leaving: r.Leaving, Live: live})
	}
	return out
}

// Voters returns the nodes of a table's voters, sorted.
func Voters(t *wire.Table) []string {
	var nodes []string
	for _, r := range t.Replicas {
		if r.Voter {
			nodes = append(nodes, r.Node)
		}
	}
	slices.Sort(nodes)
	return nodes
}

// MetaVoters returns the members that vote on the metadata, sorted.
func (v *View) MetaVoters() []string {
	var nodes []string
	for _, m := range v.Members {
		if m.Voter {
			nodes = append(nodes, m.Node)
		}
	}
	return nodes
}
