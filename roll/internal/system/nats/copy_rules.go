package nats

import (
	"fmt"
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
