package balance

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"tidal/node/api"
	"tidal/node/internal/format/wire"
	"tidal/node/kit/defects"
)

// headroom is the room that a replica needs, by its size: it grows while it is copied.
const headroom = 1.25

// scope selects the changes that a plan may contain. Removals are always among them.
type scope struct {
	repairs  bool
	optional bool
	forecast bool // every move finishes at once
}

// layout is the cluster after all moves that are under way or planned.
type layout struct {
	scope

	in      *Input
	nodes   []*node  // in the order of the members
	tables  []*table // the largest first
	mean    load     // of the usable nodes
	blocked []string
}

// load measures replicas in two dimensions. The unit of size is the mean table, so that both
// weigh the same.
type load struct{ count, size float64 }

type node struct {
	*wire.Member
	load

	live, usable, dead, full bool
	room                     int64
	capacity                 int64 // its room and its replicas, before any move
	freeing                  int64 // bytes of the replicas that leave it

	smallCopies     int // small tables that it is receiving
	receives, sends largeCopies
}

type table struct {
	*wire.Table

	bytes   int64
	size    float64 // in the unit of load
	holders []*node
	sender  *largeCopies // of its owner
	changed bool
	reason  wire.Reason // of the first change
}

func newLayout(in *Input, s scope) *layout {
	v := in.View
	l := &layout{scope: s, in: in}
	byName := map[string]*node{}
	usable := 0.0
	for i, m := range v.Members {
		n := &node{
			Member: &v.Members[i], live: v.Live(m.Node), usable: in.usable(&m), dead: in.downFor(m.Node, in.RepairAfter()),
			full: in.Nodes[m.Node].Full,
		}
		if !n.full { // the room of a full node may be from before it filled
			n.room = in.Nodes[m.Node].Room
			n.capacity = min(n.room, maxRoom)
		}
		l.nodes = append(l.nodes, n)
		byName[m.Node] = n
		if n.usable {
			usable++
		}
	}
	unit := 0.0
	for _, t := range v.Tables {
		unit += float64(in.Bytes[t.ID]) / float64(len(v.Tables))
	}
	for _, record := range v.Tables {
		t := &table{Table: record, bytes: in.Bytes[record.ID]}
		t.size = float64(t.bytes) / max(unit, smallBytes)
		t.sender = l.copiesOfSender(t, byName)
		l.add(t, byName)
		share := float64(len(t.holders)) / max(usable, 1)
		l.mean.count += share
		l.mean.size += share * t.size
	}
	slices.SortStableFunc(l.tables, func(a, b *table) int { return cmp.Compare(b.bytes, a.bytes) })
	return l
}

// add counts a table's replicas on the nodes where they stay or go to.
func (l *layout) add(t *table, byName map[string]*node) {
	l.tables = append(l.tables, t)
	copying := t.Moving() && l.stalled(t) == "" // a stalled move must not hold up others
	for _, r := range t.Replicas {
		n := byName[r.Node]
		counts := !r.Leaving
		if counts {
			t.holders = append(t.holders, n)
		}
		if r.Voter {
			n.capacity += t.bytes
		}
		if r.Voter && r.Leaving && copying {
			n.freeing += t.bytes
		}
		if counts && !r.Voter && copying {
			l.countCopy(t, n, t.Reason)
		}
		if defects.On(l.in.Defect == MovesNotCounted) {
			counts = r.Voter
		}
		if counts {
			n.carry(t, 1)
		}
	}
}

func (n *node) carry(t *table, replicas float64) {
	n.count += replicas
	n.size += replicas * t.size
}

// pressure is a node's load as it matters to a table: the count to a small one, the bytes to a
// large one.
func (n *node) pressure(t *table) float64 { return n.count + n.size*t.size }

// votes reports whether a node has a complete replica of a table, leaving or not.
func (l *layout) votes(t *table, n *node) bool {
	r, held := t.Replica(n.Node)
	return held && r.Voter && !l.in.View.Lost(r)
}

// accepts reports whether a node can become a holder of a table.
func (l *layout) accepts(t *table, n *node) bool {
	if l.in.Nodes[n.Node].Silent {
		return n.usable && l.forecast
	}
	return n.usable && (float64(n.room) > headroom*float64(t.bytes) || l.votes(t, n))
}

// assign gives a table other holders, unless the copy to one of them would have to wait.
func (l *layout) assign(t *table, holders []*node, reason wire.Reason) bool {
	added := without(holders, t.holders...)
	if !l.forecast && slices.ContainsFunc(added, func(n *node) bool { return l.copyWouldWait(t, n, reason) }) {
		return false
	}
	for _, n := range without(t.holders, holders...) {
		n.carry(t, -1)
		n.freeing += t.bytes
	}
	for _, n := range added {
		n.carry(t, 1)
		l.countCopy(t, n, reason)
	}
	t.holders = holders
	if !t.changed {
		t.changed = true
		t.reason = reason
	}
	return true
}

// target returns the best node for one more replica beside some holders, among the eligible ones, or nil.
func (l *layout) target(t *table, holders []*node, eligible func(*node) bool) *node {
	var best *node
	for _, n := range l.nodes {
		if slices.Contains(holders, n) || !l.accepts(t, n) || !eligible(n) {
			continue
		}
		if best == nil || cmp.Or(
			cmp.Compare(inZone(holders, n), inZone(holders, best)),
			first(l.hasAmpleRoom(t, n), l.hasAmpleRoom(t, best)),
			cmp.Compare(n.pressure(t), best.pressure(t)),
		) < 0 {
			best = n
		}
	}
	return best
}

// fill adds holders up to a count, as far as nodes accept the table.
func (l *layout) fill(t *table, holders []*node, count int) []*node {
	for len(holders) < count {
		n := l.target(t, holders, func(*node) bool { return true })
		if n == nil {
			break
		}
		holders = append(slices.Clip(holders), n)
	}
	return holders
}

// trim drops the least useful holders down to a count.
func (l *layout) trim(t *table, holders []*node, count int) []*node {
	quarantined := func(n *node) bool { return l.in.IsQuarantined != nil && l.in.IsQuarantined(t.ID, n.Node) }
	for len(holders) > count {
		holders = without(holders, slices.MinFunc(holders, func(a, b *node) int {
			return cmp.Or(
				first(!a.live, !b.live),
				first(quarantined(a), quarantined(b)),
				first(!l.votes(t, a), !l.votes(t, b)),
				first(!a.usable, !b.usable),
				first(l.hasNoRoom(a), l.hasNoRoom(b)),
				cmp.Compare(inZone(holders, b), inZone(holders, a)),
				cmp.Compare(b.pressure(t), a.pressure(t)),
			)
		}))
	}
	return holders
}

// shortage explains why a table finds no more than these holders.
func (l *layout) shortage(t *table, holders []*node, count int) string {
	parts := []string{fmt.Sprintf("table %s needs %d nodes, and %d can hold it", t.Name, count, len(holders))}
	for _, n := range without(l.nodes, holders...) {
		state := "has too little disk space"
		switch {
		case n.Leaving:
			state = "is leaving"
		case !n.live:
			state = l.in.absence(n.Node)
		case l.in.Nodes[n.Node].Silent:
			state = "does not answer"
		case !n.usable && !n.full:
			state = "is draining"
		}
		parts = append(parts, n.Node+" "+state)
	}
	return strings.Join(parts, "; ")
}

// wanted returns the replica count that a table should have. The default count grows to three
// in one step, since two replicas survive the loss of neither.
func (t *table) wanted(members int) int {
	if t.Wanted == 0 && members >= api.DefaultReplicas {
		return api.DefaultReplicas
	}
	return t.Wanted
}

func (t *table) placement() wire.Placement {
	return wire.Placement{Table: t.ID, Wanted: t.Wanted, Nodes: names(t.holders), Reason: t.reason}
}

// inZone counts the holders in a node's zone.
func inZone(holders []*node, n *node) int {
	count := 0
	for _, h := range holders {
		if h.Zone == n.Zone {
			count++
		}
	}
	return count
}

func without(all []*node, some ...*node) []*node {
	return slices.DeleteFunc(slices.Clone(all), func(n *node) bool { return slices.Contains(some, n) })
}

func names(nodes []*node) []string {
	out := make([]string, len(nodes))
	for i, n := range nodes {
		out[i] = n.Node
	}
	slices.Sort(out)
	return out
}
