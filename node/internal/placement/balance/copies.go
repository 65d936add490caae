package balance

// This file decides which copies may run at the same time, and which of them are urgent.

import (
	"cmp"
	"slices"

	"tidal/node/api"
	"tidal/node/internal/format/wire"
	"tidal/node/internal/state/meta"
	"tidal/node/internal/sys/pace"
)

const (
	smallBytes  = 4 << 20 // a table up to this size is small
	smallAtOnce = 4       // small tables that a node receives at once, beside the large ones
)

// PriorityOfCopy returns the priority of the snapshot that a replica needs. A voter needs one only if it has fallen
// behind, which leaves its table with a copy less. The same holds for a replica of the metadata.
func PriorityOfCopy(v *meta.View, id api.TableID, replica uint64) pace.Priority {
	t, isTable := v.Table(id)
	if !isTable {
		return pace.Urgent
	}

	isNewReplica := slices.ContainsFunc(t.Replicas, func(r wire.Replica) bool { return r.ID == replica && !r.Voter })
	switch {
	case !isNewReplica || isUrgentMove(v, t, t.Reason):
		return pace.Urgent
	case t.Reason == wire.ReasonRemoval:
		return pace.Unhurried
	case t.Reason == wire.ReasonLoad || t.Reason == wire.ReasonZones:
		return pace.Optional
	}

	return pace.Planned
}

// IsWithdrawn reports whether a table no longer lists a replica, for example because an operator took its move back.
func IsWithdrawn(v *meta.View, id api.TableID, replica uint64) bool {
	t, isTable := v.Table(id)

	return isTable && !slices.ContainsFunc(t.Replicas, func(r wire.Replica) bool { return r.ID == replica })
}

// isUrgentMove reports whether a move restores a table's redundancy. The removal of a dead node does, and so does the
// replacement of a disk.
func isUrgentMove(v *meta.View, t *wire.Table, reason wire.Reason) bool {
	isMissingVoter := func(r wire.Replica) bool { return r.Voter && (v.Lost(r) || !v.Live(r.Node)) }

	return reason == wire.ReasonRepair || slices.ContainsFunc(t.Replicas, isMissingVoter)
}

// largeCopies counts the large tables that a node sends, or those that it receives.
type largeCopies struct{ all, urgent int }

func (c *largeCopies) add(isUrgent bool) {
	c.all++
	if isUrgent {
		c.urgent++
	}
}

// delay reports whether a further copy would have to wait for these. An urgent copy overtakes the others.
func (c *largeCopies) delay(isUrgent bool) bool {
	if isUrgent {
		return c.urgent > 0
	}

	return c.all > 0
}

func (t *table) isLarge() bool { return t.bytes > smallBytes }

// copiesOfSender returns the copies that a table's owner sends. If the owner is unknown, only the table's own count.
func (l *layout) copiesOfSender(t *table, byName map[string]*node) *largeCopies {
	if l.in.OwnerOf != nil && t.isLarge() {
		if owner, isKnown := byName[l.in.OwnerOf(t.Name)]; isKnown {
			return &owner.sends
		}
	}

	return &largeCopies{}
}

// countCopy notes that a table is being copied to a node.
func (l *layout) countCopy(t *table, receiver *node, reason wire.Reason) {
	// The next plan takes back a move to a node that cannot finish it, and must not wait for that copy.
	occupiesSender := receiver.usable && !l.hasNoRoom(receiver)
	receiver.room = max(receiver.room-t.bytes, 0)

	if !t.isLarge() {
		receiver.smallCopies++
		return
	}

	isUrgent := isUrgentMove(l.in.View, t.Table, reason)
	receiver.receives.add(isUrgent)
	if occupiesSender {
		t.sender.add(isUrgent)
	}
}

// copyWouldWait reports whether a copy to a node would wait for others. It is not started then, because it would occupy
// its other end meanwhile.
func (l *layout) copyWouldWait(t *table, receiver *node, reason wire.Reason) bool {
	if !t.isLarge() {
		return receiver.smallCopies >= smallAtOnce
	}

	isUrgent := isUrgentMove(l.in.View, t.Table, reason)
	return receiver.receives.delay(isUrgent) || t.sender.delay(isUrgent)
}

// firstExchange returns the holders of a table on their way to the planned ones, after one holder is replaced. A table's
// owner sends one large copy after the other, so a second receiver would count as busy while it only waits.
func (l *layout) firstExchange(t *table, planned []*node, replaced *node, reason wire.Reason) []*node {
	arriving := without(planned, t.holders...)
	if l.forecast || !t.isLarge() || len(arriving) < 2 {
		return planned
	}

	staying := without(t.holders, replaced)
	receiver := slices.MinFunc(arriving, func(a, b *node) int {
		return cmp.Or(
			cmp.Compare(inZone(staying, a), inZone(staying, b)),
			first(!l.copyWouldWait(t, a, reason), !l.copyWouldWait(t, b, reason)),
		)
	})

	return append(staying, receiver)
}
