package balance

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"tidal/node/api"
	"tidal/node/internal/format/wire"
	"tidal/node/internal/state/meta"
	"tidal/node/kit/defects"
)

// Input is the cluster at one moment.
type Input struct {
	View   *meta.View
	Leader string                // of the metadata
	Nodes  map[string]Node       // of each member
	Bytes  map[api.TableID]int64 // size of one replica of each table
	// IsQuarantined reports whether a replica is quarantined for differing from the others; nil: none is.
	IsQuarantined func(id api.TableID, node string) bool
	// OwnerOf returns the node that owns the named table and so sends its copies, or "". It may be nil.
	OwnerOf func(table string) string
	// Unsettled is the time left until the leases count as stable.
	Unsettled time.Duration
	// Manual is the time left of the pause after an operator has moved a replica.
	Manual time.Duration
	// Stalls has the moves without progress, and a stalled change of voters under api.MetaGroup.
	Stalls map[api.TableID]Stall
	// Unchanged is the time since a member or a move last changed in the metadata.
	Unchanged time.Duration
	Defect    Defect
}

// Node holds the facts about a member that the metadata lacks.
type Node struct {
	Down  time.Duration // time without a lease
	Heard bool          // its process still sends heartbeats
	Full  bool          // its disk takes no rows
	Room  int64         // bytes that its disk can take, beside the snapshots that wait for space
	// Running means that some node hears its raft loop. It is not down then, even without a lease.
	Running bool
	// Silent means that it did not report its disk space: it may be down and still have a lease.
	Silent bool
}

// Defect breaks the balancer on purpose, to prove that the tests notice.
type Defect uint8

// The defects.
const (
	NoDefect         Defect = iota
	NoMargin                // any gain is worth a move
	MovesNotCounted         // moving replicas count where they come from
	DeadVoterDropped        // the number of metadata voters follows the live members
	LeaverAsTarget          // leaving nodes take replicas
)

// RepairAfter returns the time without a lease after which a node counts as dead.
func (in *Input) RepairAfter() time.Duration {
	return cmp.Or(in.View.Balancing.RepairAfter, api.DefaultRepairAfter)
}

func (in *Input) downFor(node string, d time.Duration) bool {
	return !in.View.Live(node) && in.Nodes[node].Down >= d
}

// usable reports whether a member may take a replica or a vote.
func (in *Input) usable(m *wire.Member) bool {
	l, live := in.View.Lease(m.Node)
	if m.Leaving {
		return live && defects.On(in.Defect == LeaverAsTarget)
	}
	return live && !l.Draining && !in.Nodes[m.Node].Full
}

// Paused returns why optional changes wait, or "". Repairs and removals do not wait.
func (in *Input) Paused() string {
	v := in.View
	if v.Level < wire.LevelScale {
		return fmt.Sprintf("the cluster is at feature level %d until `tidal cluster finalize`", v.Level)
	}
	if r := v.OpenRoll(); r != nil {
		return fmt.Sprintf("roll %d is %s", r.ID, r.Status)
	}
	for _, m := range v.Members {
		switch l, live := v.Lease(m.Node); {
		case m.Leaving:
			return "node " + m.Node + " is leaving"
		case !live && in.Nodes[m.Node].Running:
			return "node " + m.Node + " runs without a lease"
		case !live && !in.downFor(m.Node, in.RepairAfter()):
			return fmt.Sprintf("node %s is down, and counts as dead in %s", m.Node, seconds(in.RepairAfter()-in.Nodes[m.Node].Down))
		case l.Draining && !in.Nodes[m.Node].Full:
			return "node " + m.Node + " is draining"
		case live && in.Nodes[m.Node].Silent:
			return "node " + m.Node + " does not answer"
		}
	}
	if in.Manual > 0 {
		return fmt.Sprintf("an operator has moved a replica (%s left)", seconds(in.Manual))
	}
	if in.Unsettled > 0 {
		return fmt.Sprintf("a node has just started or stopped (%s left)", seconds(in.Unsettled))
	}
	return ""
}

// isOnlySettling reports whether nothing but the settling time pauses the balancer.
func (in *Input) isOnlySettling() bool {
	settled := *in
	settled.Unsettled = 0

	return in.Unsettled > 0 && settled.Paused() == ""
}

func seconds(d time.Duration) time.Duration { return max(d.Round(time.Second), time.Second) }

// Next returns the next command for the meta group, without a request id, or nil if there is
// nothing to start.
func Next(in *Input) *wire.MetaCommand {
	v := in.View
	if v.Level < wire.LevelScale {
		return nil
	}
	command := func(kind wire.MetaKind, nodes []string) *wire.MetaCommand {
		return &wire.MetaCommand{Kind: kind, Layout: v.Layout(), Nodes: nodes}
	}
	// A retired node forwards requests until its process ends, and needs its peers for that.
	if nodes := in.members(func(m wire.Member) bool { return m.Retired && !v.Live(m.Node) && !in.Nodes[m.Node].Heard }); len(nodes) > 0 {
		return command(wire.MetaForgetNodes, nodes)
	}
	if nodes := in.members(func(m wire.Member) bool { return m.Leaving && !m.Retired && v.Vacant(m) }); len(nodes) > 0 {
		return command(wire.MetaRetireNodes, nodes)
	}
	s := scope{optional: in.Paused() == ""}
	if voters, _ := in.voters(s); !slices.Equal(voters, in.members(wire.Member.WillVote)) {
		return command(wire.MetaSetVoters, voters)
	}
	s.repairs = !v.Balancing.Off
	s.optional = s.optional && !v.Balancing.Off
	l := newLayout(in, s)
	if !l.improve() {
		return nil
	}
	c := command(wire.MetaPlaceReplicas, nil)
	for _, t := range l.tables {
		if t.changed {
			c.Placements = append(c.Placements, t.placement())
		}
	}
	return c
}

func (in *Input) members(match func(wire.Member) bool) []string {
	var out []string
	for _, m := range in.View.Members {
		if match(m) {
			out = append(out, m.Node)
		}
	}
	return out
}

// Resize returns the placement that gives a table n replicas. Errors: table-not-found, conflict
// if the table has no quorum, and not-enough-nodes.
func Resize(in *Input, id api.TableID, n int) (wire.Placement, error) {
	if _, exists := in.View.Table(id); !exists {
		return wire.Placement{}, &api.Error{Code: api.CodeTableNotFound, Message: "the table was dropped"}
	}
	l := newLayout(in, scope{})
	t := l.tables[slices.IndexFunc(l.tables, func(t *table) bool { return t.ID == id })]
	if why := in.View.NoQuorum(t.Table); why != "" {
		return wire.Placement{}, &api.Error{Code: api.CodeConflict, Message: why, Hint: "start those nodes first"}
	}
	holders := slices.Clone(t.holders)
	if n > len(holders) {
		holders = slices.DeleteFunc(holders, func(h *node) bool { return h.Leaving })
	}
	holders = l.fill(t, l.trim(t, holders, n), n)
	for _, x := range l.nodes { // draining nodes come last, as for a new table
		x.usable = x.live && !x.Leaving && !x.full
	}
	holders = l.fill(t, holders, n)
	if len(holders) < n {
		return wire.Placement{}, &api.Error{Code: api.CodeNotEnoughNodes, Message: l.shortage(t, holders, n), Hint: "add nodes, or ask for fewer replicas"}
	}
	return wire.Placement{Table: id, Wanted: n, Nodes: names(holders)}, nil
}
