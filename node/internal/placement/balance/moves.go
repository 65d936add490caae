package balance

import (
	"cmp"
	"slices"

	"tidal/node/internal/format/wire"
	"tidal/node/kit/defects"
)

// After a move for load, the source must have been ahead of the target by the replica and a
// margin: the larger of these two. Size estimates vary with compaction, and must move nothing.
const (
	marginOfReplica = 0.25
	marginOfMean    = 0.05
)

// improve changes each table once at most, the most urgent first, and reports whether it
// changed any.
func (l *layout) improve() bool {
	l.blocked = nil
	changed := false
	waiting := false
	var degraded, others []*table
	for _, t := range l.tables {
		if slices.ContainsFunc(t.holders, func(n *node) bool { return !n.live }) {
			degraded = append(degraded, t)
		} else {
			others = append(others, t)
		}
	}
	members := len(l.in.View.Staying())
	for _, t := range slices.Concat(degraded, others) {
		holders, reason := l.evacuate(t)
		if holders == nil && l.repairs {
			holders = l.leaveFull(t)
			reason = wire.ReasonRepair
		}
		if holders == nil && l.optional {
			holders = l.grow(t, t.wanted(members))
			reason = wire.ReasonCount
		}
		if holders != nil {
			waiting = true
			changed = l.assign(t, holders, reason) || changed
		}
	}
	if waiting || !l.optional {
		return changed
	}
	for _, t := range others {
		changed = l.leaveCrowded(t) || l.spread(t) || changed
	}
	return changed
}

// evacuate returns a table's holders after those on leaving and dead nodes are replaced, or nil
// if none can be. A complete replica is only ever exchanged for another.
func (l *layout) evacuate(t *table) ([]*node, wire.Reason) {
	var unfit []*node
	for _, n := range t.holders {
		if n.Leaving || (l.repairs && (n.dead || ((n.full || l.hasNoRoom(n)) && !l.votes(t, n)))) {
			unfit = append(unfit, n)
		}
	}
	if len(unfit) == 0 {
		return nil, 0
	}
	if why := l.in.View.NoQuorum(t.Table); why != "" {
		l.blocked = append(l.blocked, why)
		return nil, 0
	}
	// If there are too few targets, an incomplete replica goes first: it holds up the table's
	// other moves. Then one that is down, which restores redundancy.
	slices.SortStableFunc(unfit, func(a, b *node) int {
		return cmp.Or(first(!l.votes(t, a), !l.votes(t, b)), first(!a.live, !b.live))
	})
	holders := l.fill(t, without(t.holders, unfit...), len(t.holders))
	missing := len(t.holders) - len(holders)
	if missing > 0 {
		l.blocked = append(l.blocked, l.shortage(t, holders, len(t.holders)))
	}
	holders = append(holders, unfit[len(unfit)-missing:]...)
	if missing == len(unfit) {
		return nil, 0
	}

	reason := wire.ReasonRepair
	if unfit[0].Leaving {
		reason = wire.ReasonRemoval
	}

	return l.firstExchange(t, holders, unfit[0], reason), reason
}

// grow returns the holders of a table that has fewer than a count, or nil.
func (l *layout) grow(t *table, count int) []*node {
	if len(t.holders) >= count || !l.idle(t) || l.in.View.NoQuorum(t.Table) != "" {
		return nil
	}
	holders := l.fill(t, t.holders, count)
	if len(holders) < count {
		l.blocked = append(l.blocked, l.shortage(t, holders, count))
		return nil
	}
	return holders
}

func (l *layout) idle(t *table) bool { return l.forecast || !t.Moving() }

// spread makes the move of one of a table's replicas that gains most, if any is worth it.
func (l *layout) spread(t *table) bool {
	if !l.idle(t) || len(t.holders) == len(l.nodes) {
		return false
	}
	var best []*node
	bestZones := 0
	bestGain := l.margin(t)
	for _, from := range t.holders {
		rest := without(t.holders, from)
		to := l.target(t, rest, func(n *node) bool { return n != from && l.hasAmpleRoom(t, n) })
		if to == nil {
			return false
		}
		zones := inZone(rest, from) - inZone(rest, to)
		gain := from.pressure(t) - to.pressure(t) - 1 - t.size*t.size // half the fall of the sum of squares
		if cmp.Or(cmp.Compare(zones, bestZones), cmp.Compare(gain, bestGain)) > 0 {
			best = append(rest, to)
			bestZones = zones
			bestGain = gain
		}
	}
	switch {
	case best == nil:
		return false
	case bestZones > 0:
		return l.assign(t, best, wire.ReasonZones)
	}
	return l.assign(t, best, wire.ReasonLoad)
}

func (l *layout) margin(t *table) float64 {
	if defects.On(l.in.Defect == NoMargin) {
		return 0
	}
	return max(marginOfReplica, marginOfMean*l.mean.count) + t.size*max(marginOfReplica*t.size, marginOfMean*l.mean.size)
}
