package place

import (
	"slices"

	"tidal/node/internal/format/wire"
)

// WantTable sets the record and the goal of a table's group.
func (g *Group) WantTable(t *wire.Table) {
	g.RecordedAt = t.Settled
	for _, r := range t.Replicas {
		g.Record = append(g.Record, Replica{ID: r.ID, Voter: r.Voter, Leaving: r.Leaving})
		if !r.Leaving {
			g.WantVoters = append(g.WantVoters, r.ID)
		}
	}
}

// WantMembers sets the record and the goal of the meta group. Members that do not vote are
// learners.
func (g *Group) WantMembers(members []wire.Member) {
	for _, m := range members {
		if m.Promoting || m.Demoting {
			g.Record = append(g.Record, Replica{ID: m.Replica, Voter: m.Demoting})
		}
		if m.WillVote() {
			g.WantVoters = append(g.WantVoters, m.Replica)
		} else {
			g.WantLearners = append(g.WantLearners, m.Replica)
		}
	}
}

// Reached reports whether the group has settled on its goal.
func (g *Group) Reached() bool {
	same := func(a, b []uint64) bool {
		return slices.Equal(slices.Sorted(slices.Values(a)), slices.Sorted(slices.Values(b)))
	}
	return g.Settled && same(g.Voters, g.WantVoters) && same(g.Learners, g.WantLearners)
}
