package balance

import (
	"fmt"
	"slices"
	"time"

	"tidal/node/api"
	"tidal/node/internal/format/wire"
	"tidal/node/internal/state/meta"
)

// StalledAfter is the time without progress after which a change names its cause.
const StalledAfter = 10 * time.Second

// Stall is the cause of a move without progress.
type Stall struct {
	For    string // completes "waits for"
	Queued bool   // other copies go first, and nothing is wrong
}

// stalled returns why a table's move is blocked, or "".
func (l *layout) stalled(t *table) string {
	v := l.in.View
	for _, r := range t.Replicas {
		if !r.Voter && !r.Leaving && !v.Live(r.Node) {
			return fmt.Sprintf("table %s waits for node %s, which %s", t.Name, r.Node, l.in.absence(r.Node))
		}
	}
	if why := v.NoQuorum(t.Table); why != "" || l.in.Stalls[t.ID].Queued {
		return why
	}
	return l.in.waiting(t.ID, "table "+t.Name)
}

// waiting returns the reported cause of a group's stall as a sentence, or "".
func (in *Input) waiting(id api.TableID, group string) string {
	if s, stalled := in.Stalls[id]; stalled {
		return group + " waits for " + s.For
	}
	return ""
}

// absence describes a node without a lease.
func (in *Input) absence(node string) string {
	if in.Nodes[node].Running {
		return "has no lease"
	}
	return "is down"
}

// notStarted explains why removals and repairs stand still although no move is under way or blocked.
func (in *Input) notStarted(plan []api.Transfer) []string {
	var out []string
	for _, m := range in.View.Members {
		if m.Retired {
			out = append(out, "the removal of node "+m.Node+" waits for its process to end")
		}
	}
	planned := func(reason api.MoveReason) bool {
		return slices.ContainsFunc(plan, func(t api.Transfer) bool { return t.Reason == reason })
	}
	leaving := slices.ContainsFunc(in.View.Members, func(m wire.Member) bool { return m.Leaving && !m.Retired })
	switch {
	case (!leaving && !planned(api.MoveRepair)) || in.View.Level < wire.LevelScale:
		return out
	case !leaving && in.View.Balancing.Off:
		return append(out, "the repair waits for `tidal cluster balance on`")
	}
	// The plan counts on nodes that did not answer, and the balancer does not.
	l := newLayout(in, scope{repairs: !in.View.Balancing.Off})
	l.improve()
	if len(l.blocked) == 0 {
		return append(out, "the next step waits for the balancer on the metadata leader, node "+in.Leader+": see its log")
	}
	return append(out, l.blocked...)
}

// CheckRemoval returns a conflict if the balancer could not empty the nodes that leave in a later view.
func CheckRemoval(in Input, after *meta.View) error {
	begins := func(n *node) bool {
		m, _ := in.View.Member(n.Node)
		return n.Leaving && !m.Leaving
	}
	future := in
	future.View = after
	s := scope{repairs: !after.Balancing.Off, forecast: true}
	l := newLayout(&future, s)
	for more := true; more; {
		more = l.improve()
	}
	_, why := future.voters(s)
	if !slices.ContainsFunc(l.nodes, func(n *node) bool { return begins(n) && n.WillVote() }) {
		why = ""
	}
	for _, t := range l.tables {
		if slices.ContainsFunc(t.holders, begins) {
			why = l.shortage(t, slices.DeleteFunc(slices.Clone(t.holders), func(n *node) bool { return n.Leaving }), len(t.holders))
			break
		}
	}
	if why == "" {
		return nil
	}
	return &api.Error{Code: api.CodeConflict, Message: why, Hint: "undrain the remaining nodes, give them disk space, or add a node"}
}
