package nats

import (
	"fmt"
	"math"
	"slices"
	"strings"

	"tidal/roll/internal/system"
)

// This file decides which servers may stop while the replicas of a group disagree.

// lastingDifferences is empty until the looks have shown that a difference lasts.
func (s *snapshot) lastingDifferences(q *system.Question) []difference {
	if s.lookCount < system.LooksAtADifference {
		return nil
	}
	return s.differences(q)
}

// checkCopiesAgree refuses a stop after which an odd replica could lead, or a sound one could copy it. The stop of the
// last sound replica is a loss instead, which the operator may accept.
func (s *snapshot) checkCopiesAgree(q *system.Question) error {
	for _, d := range s.lastingDifferences(q) {
		stopsOnlyOddFollowers := !slices.ContainsFunc(d.sound, stopsIn(q)) && slices.Contains(d.sound, d.leader())
		if !stopsOnlyOddFollowers && !d.stopsOnlyCopy(q) {
			return system.Refuse(d.describe(), d.hint())
		}
	}
	return nil
}

func stopsIn(q *system.Question) func(*replica) bool {
	return func(r *replica) bool { return q.Stops(r.server.node) }
}

func (d *difference) stopsOnlyCopy(q *system.Question) bool {
	return len(d.sound) == 1 && q.Stops(d.sound[0].server.node)
}

// addEffectsOfDifferences covers the stops that checkCopiesAgree has let pass.
func (s *snapshot) addEffectsOfDifferences(q *system.Question, effects *system.Effects) {
	for _, d := range s.lastingDifferences(q) {
		if !d.stopsOnlyCopy(q) {
			effects.Warnings = append(effects.Warnings, d.describe()+", which a restart does not mend")
			continue
		}

		effects.Losses = append(effects.Losses, system.Harm{
			Subject: d.String(),
			Detail:  fmt.Sprintf("may lose what only %s has: %s", nodesOf(d.sound), d.figures()),
			Remedy:  d.hint(),
			Names:   d.disposableNames(),
		})
	}
}

func (d *difference) describe() string {
	return fmt.Sprintf("the replicas of %s differ: %s", d.group, d.figures())
}

func (d *difference) figures() string {
	var figures []string
	for _, r := range slices.Concat(d.odd, d.sound) {
		figure := fmt.Sprintf("%s is at message %d", r.server.node, r.delivered.StreamSequence)
		if d.isStream() {
			figure = fmt.Sprintf("%s has %d messages (%d bytes) in %d-%d", r.server.node, r.messages(), r.bytes(), r.firstSequence(), r.lastSequence())
		}
		figures = append(figures, figure)
	}
	return strings.Join(figures, ", ")
}

func (d *difference) hint() string {
	if len(d.sound) == 0 {
		return "tidal cannot tell which replica is right, so compare their messages and choose one; " + d.rebuildHint("SERVER")
	}

	source := d.sound[0]
	if slices.Contains(d.sound, d.leader()) {
		source = d.leader()
	}
	verdict := "the odd copy is on " + nodesOf(d.odd)
	if len(d.sound) <= len(d.odd) {
		verdict = fmt.Sprintf("%s has more than %s, and tidal cannot tell whether that was lost or deleted; to keep it", nodesOf(d.sound), nodesOf(d.odd))
	}
	return verdict + ": " + d.rebuildHint(source.server.name())
}

// rebuildHint does not name peer-remove, because that needs a spare server.
func (g *group) rebuildHint(source string) string {
	kind, arguments := "stream", g.stream
	if !g.isStream() {
		kind, arguments = "consumer", g.stream+" "+g.consumer
	}
	return fmt.Sprintf("repeat `nats %[1]s cluster step-down %[2]s` while another server than %[3]s leads, "+
		"and rebuild the other replicas from it with `nats %[1]s edit %[2]s --replicas 1` and then `--replicas %[4]d`",
		kind, arguments, source, g.memberCount())
}

// holdsFewerThanAllOthers reports whether the count of a replica has stayed below those of at least two others, by more than
// a delay explains. With a TTL for each message, nothing shows how many are about to expire.
//
// This finds a hole in a busy stream whose messages expire or leave on acknowledgement, such as a work queue. There the
// removals soon outrun the hole, but the count of messages stays lower.
func (s *snapshot) holdsFewerThanAllOthers(g *group, r *replica) bool {
	const fewestReplicas = 3
	if g.removesOnlyInOrder() || g.streamConfig.AllowsMessageTTL || len(g.replicas) < fewestReplicas {
		return false
	}

	own := s.copies.samplesOf(g, r)
	for _, peer := range g.replicas {
		if peer == r {
			continue
		}

		other := s.copies.samplesOf(g, peer)
		if !s.mayBeAtSamePosition(own, other) || !own.StayBelow(other, (*replica).messages) {
			return false
		}

		// A later look may be a closer one, so an excuse counts only in the end.
		shortfall := other.Lowest((*replica).messages) - own.Highest((*replica).messages)
		if s.lookCount >= system.LooksAtADifference && shortfall <= s.explainedShortfall(g, own, other) {
			return false
		}
	}
	return true
}

// explainedShortfall returns how many messages a healthy replica could have had fewer than another, at the closest look.
func (s *snapshot) explainedShortfall(g *group, own, other system.Samples[*replica]) uint64 {
	// A replica that has missed a look has no known partner at the others.
	var least uint64 = math.MaxUint64
	if len(own) != s.lookCount || len(other) != s.lookCount {
		return least
	}

	for look := range own {
		short, long := own[look], other[look]
		explained := excessOver(long.lastSequence(), short.lastSequence())
		if g.firstIsDue(long) || g.isAcknowledgedBefore(short.firstSequence()) {
			explained += excessOver(short.firstSequence(), long.firstSequence())
		}
		if g.removesAcknowledged() {
			explained += s.unsettledDeliveries(g, long.server.node, look)
		}
		least = min(least, explained)
	}
	return least
}

// unsettledDeliveries counts the deliveries of a stream that a node did not know to be acknowledged at one look. Another
// node may have removed those messages already.
func (s *snapshot) unsettledDeliveries(g *group, node string, look int) uint64 {
	var count uint64
	for _, consumer := range g.consumers {
		var delivered, acknowledged uint64
		for _, r := range consumer.replicas {
			samples := s.copies.samplesOf(consumer, r)
			seen := samples[min(look, len(samples)-1)]
			delivered = max(delivered, seen.delivered.Sequence)
			if r.server.node == node {
				acknowledged = seen.ackFloor.Sequence
			}
		}
		count += excessOver(delivered, acknowledged)
	}
	return count
}

// excessOver returns by how much a number exceeds another one, or 0.
func excessOver(number, other uint64) uint64 { return number - min(number, other) }
