package balance

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"tidal/node/api"
	"tidal/node/internal/format/wire"
	"tidal/node/internal/state/meta"
)

// blockedMost is the number of blocked changes that a report explains.
const blockedMost = 10

// Report returns the load of the nodes, the moves under way, and the moves that the balancer
// would make if it were on and not paused.
func Report(in *Input) api.Balance {
	s := scope{repairs: true, optional: true, forecast: true}
	l := newLayout(in, s)
	for more := true; more; {
		more = l.improve()
	}
	out := api.Balance{
		Enabled: !in.View.Balancing.Off, RepairAfter: in.RepairAfter().String(), Paused: in.Paused(), Settling: in.isOnlySettling(),
		Moves: []api.Transfer{}, Plan: []api.Transfer{},
	}
	voters, blocked := in.voters(s)
	if blocked != "" {
		out.Blocked = append(out.Blocked, blocked)
	}
	if why := in.waiting(api.MetaGroup, "the metadata"); why != "" {
		out.Blocked = append(out.Blocked, why)
	}
	out.Nodes = l.loads(voters)
	for _, t := range l.tables {
		if t.Moving() {
			from, to := t.Route()
			why := l.stalled(t)
			out.Moves = append(out.Moves, api.Transfer{
				Table: t.Name, From: from, To: to, Reason: t.Reason.Public(), Bytes: t.bytes, Waiting: cmp.Or(why, in.waiting(t.ID, "table "+t.Name)),
			})
			if why != "" {
				out.Blocked = append(out.Blocked, why)
			}
		}
		if x := t.planned(); len(x.To) > 0 {
			out.Plan = append(out.Plan, x)
		}
	}
	out.Moving = len(out.Moves)
	out.Planned = len(out.Plan)
	out.Moves = out.Moves[:min(out.Moving, api.MaxListedMoves)]
	out.Plan = out.Plan[:min(out.Planned, api.MaxListedMoves)]
	out.Blocked = append(out.Blocked, l.blocked...)
	if out.Moving == 0 && len(out.Blocked) == 0 && in.Unchanged >= StalledAfter {
		out.Blocked = in.notStarted(out.Plan)
	}
	if more := len(out.Blocked) - blockedMost; more > 0 {
		out.Blocked = append(out.Blocked[:blockedMost], fmt.Sprintf("%d more tables", more))
	}
	return out
}

// planned returns the difference between a table's record and its planned holders.
func (t *table) planned() api.Transfer {
	x := api.Transfer{Table: t.Name, To: names(t.holders), Reason: t.reason.Public(), Bytes: t.bytes}
	for _, r := range t.Replicas {
		switch i := slices.Index(x.To, r.Node); {
		case r.Leaving:
		case i < 0:
			x.From = append(x.From, r.Node)
		default:
			x.To = slices.Delete(x.To, i, i+1)
		}
	}
	slices.Sort(x.From)
	return x
}

func (l *layout) loads(voters []string) []api.NodeLoad {
	out := make([]api.NodeLoad, len(l.nodes))
	byName := map[string]*api.NodeLoad{}
	for i, n := range l.nodes {
		out[i] = api.NodeLoad{
			Node: n.Node, Zone: n.Zone, Live: n.live, Leaving: n.Leaving, Retired: n.Retired,
			Voter: n.Voter, PlannedVoter: slices.Contains(voters, n.Node),
		}
		byName[n.Node] = &out[i]
	}
	for _, t := range l.tables {
		for _, r := range t.Replicas {
			if r.Voter {
				byName[r.Node].Replicas++
				byName[r.Node].Bytes += t.bytes
			}
		}
		for _, n := range t.holders {
			byName[n.Node].PlannedReplicas++
			byName[n.Node].PlannedBytes += t.bytes
		}
	}
	return out
}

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
