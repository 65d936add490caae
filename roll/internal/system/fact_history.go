package system

import (
	"slices"
	"sync"

	"tidal/roll/internal/facts"
)

// Witness is one process of a node, with the facts that it has now.
type Witness struct {
	// Incarnation differs between the nodes, and changes with each start. It is empty if the node does not answer.
	Incarnation string
	facts.Set
}

// FactHistory tells a fact that was removed from the whole cluster from one that a restart has lost. That no other node
// has a user now proves nothing, because only the restarted node may ever have had it. So the history remembers what the
// other nodes had. It is safe for concurrent use.
type FactHistory struct {
	mu   sync.Mutex
	seen map[sighting]bool
}

type sighting struct {
	incarnation string
	fact        facts.Fact
}

// Note remembers the facts of some nodes.
func (h *FactHistory) Note(witnesses []Witness) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.seen == nil {
		h.seen = map[sighting]bool{}
	}

	for _, witness := range witnesses {
		for _, fact := range witness.Facts {
			h.seen[sighting{incarnation: witness.Incarnation, fact: fact}] = true
		}
	}
}

// WasRemovedEverywhere reports whether none of the other nodes has a fact, and one of them has given it up without a
// restart.
func (h *FactHistory) WasRemovedEverywhere(fact facts.Fact, others []Witness) bool {
	return !AnyWitnessHas(others, fact) && h.WasGivenUp(fact, others)
}

// WasGivenUp reports whether one of the other nodes has given up a fact without a restart.
func (h *FactHistory) WasGivenUp(fact facts.Fact, others []Witness) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return slices.ContainsFunc(others, func(other Witness) bool {
		hadFact := h.seen[sighting{incarnation: other.Incarnation, fact: fact}]
		return hadFact && other.WhyUnread(fact.Kind) == "" && !slices.Contains(other.Facts, fact)
	})
}

// AnyWitnessHas reports whether one of the witnesses has a fact now.
func AnyWitnessHas(witnesses []Witness, fact facts.Fact) bool {
	return slices.ContainsFunc(witnesses, func(witness Witness) bool { return slices.Contains(witness.Facts, fact) })
}

// LooksAtADifference is the number of looks after which a difference between two copies counts as lasting. With the
// usual pause they take about four seconds.
const LooksAtADifference = 16

// Samples holds the states of one copy at successive looks. Under writes, two copies are hardly ever seen at the same
// position. But healthy ones pass through the same states, so the ranges of each of their figures soon overlap.
type Samples[State any] []State

// Lowest returns the lowest value of a figure. There must be a sample.
func (s Samples[State]) Lowest(figure func(State) uint64) uint64 {
	lowest := figure(s[0])
	for _, state := range s {
		lowest = min(lowest, figure(state))
	}
	return lowest
}

// Highest returns the highest value of a figure.
func (s Samples[State]) Highest(figure func(State) uint64) uint64 {
	var highest uint64
	for _, state := range s {
		highest = max(highest, figure(state))
	}
	return highest
}

// StayBelow reports whether each value of a figure is lower than each value that the other copy has shown.
func (s Samples[State]) StayBelow(other Samples[State], figure func(State) uint64) bool {
	return s.Highest(figure) < other.Lowest(figure)
}

// Overlap reports whether neither copy stays below the other in a figure.
func (s Samples[State]) Overlap(other Samples[State], figure func(State) uint64) bool {
	return !s.StayBelow(other, figure) && !other.StayBelow(s, figure)
}

// StandStill reports whether a figure has had only one value.
func (s Samples[State]) StandStill(figure func(State) uint64) bool {
	return s.Lowest(figure) == s.Highest(figure)
}
