package cluster

import (
	"fmt"
	"slices"
	"strings"

	"tidal/node/internal/state/meta"
	"tidal/node/rules/quorum"
)

// stopFacts holds the facts that the metadata leader knows when a node asks to stop.
type stopFacts struct {
	node      string       // the node that asks
	running   []string     // the other nodes that have a lease and show signs of life
	answering quorum.Nodes // those of them that have just answered, with their broken links
	fullDisks []string
}

// quorumLoss describes a group that the stop would cost its quorum, or returns "". A voter with a full
// disk cannot acknowledge a put, so each table also needs a majority without such voters.
func (f *stopFacts) quorumLoss(v *meta.View) string {
	if why := f.shortfall(quorum.Group{Voters: v.MetaVoters()}); why != "" {
		return "the metadata would have " + why
	}
	for _, t := range v.Tables {
		voters := meta.Voters(t)
		if why := f.shortfall(quorum.Group{Voters: voters}); why != "" {
			return "table " + t.Name + " would have " + why
		}
		if why := f.shortfall(quorum.Group{Voters: voters, Unusable: f.fullDisks}); why != "" {
			return "table " + t.Name + " would have, with space on the disk, " + why
		}
	}
	return ""
}

// dependsOnBrokenLink reports whether a group needs a broken link after the stop.
func (f *stopFacts) dependsOnBrokenLink(v *meta.View) bool {
	groups := []quorum.Group{{Voters: v.MetaVoters()}}
	for _, t := range v.Tables {
		groups = append(groups, quorum.Group{Voters: meta.Voters(t)})
	}
	return slices.ContainsFunc(groups, func(group quorum.Group) bool {
		return f.waitingHelps(group) && len(f.answering.AfterStop(group, f.node).Broken) > 0
	})
}

// shortfall describes what a group would lack after the stop, or returns "".
func (f *stopFacts) shortfall(group quorum.Group) string {
	if !f.waitingHelps(group) {
		return ""
	}
	verdict := f.answering.AfterStop(group, f.node)
	switch {
	case verdict.Safe():
		return ""
	case verdict.HasMajority():
		return "a broken link between its voters: " + verdict.Broken[0].String()
	}
	return fmt.Sprintf("%d of the %d voters that it needs, of %s", len(verdict.Remaining), verdict.Needed, strings.Join(group.Voters, ", "))
}

// waitingHelps reports whether a group gains anything if the stop is put off. It gains nothing if
// it is too small ever to do without the node, or if it has no quorum with the node either.
func (f *stopFacts) waitingHelps(group quorum.Group) bool {
	contributes := slices.Contains(group.Voters, f.node) && !slices.Contains(group.Unusable, f.node)
	if !contributes || len(group.Voters)-1 < group.Majority() {
		return false
	}
	present := quorum.Nodes{f.node: nil}
	for _, node := range f.running {
		present[node] = nil
	}
	return present.AfterStop(group).HasMajority()
}
