package valkey

import (
	"fmt"
	"slices"

	"tidal/roll/internal/system"
)

// This file has the rules about the whole cluster. shardrules.go has those about each shard.

// mayStop implements system.Cluster.MayStop. The first rule that does not pass gives the answer.
func (s *snapshot) mayStop(q *system.Question) (system.Effects, error) {
	rules := []func(*system.Question) error{
		s.checkAnswers,
		s.checkIdentities,
		s.checkSilentNodes,
		s.checkOtherNodes,
		s.checkSlotsAreAgreed,
		s.checkStoppingReplicas,
		s.checkStoppingPrimaries,
	}
	for _, rule := range rules {
		if err := rule(q); err != nil {
			return system.Effects{}, err
		}
	}
	return s.effects(q), nil
}

// checkAnswers gives an unknown if a node that stays refuses tidal's questions, for example for lack of a
// password. About a node that would stop, its peers can tell what matters.
func (s *snapshot) checkAnswers(q *system.Question) error {
	for _, n := range s.nodes {
		if system.IsUnknown(n.silence) && !q.Stops(n.ID) && !q.Excuses(n.ID) {
			return system.Unknownf("%s: %v", n.ID, n.silence)
		}
		if n.settings.Err != nil {
			return system.Unknownf("the settings of %s decide this, and CONFIG GET fails: %v", n.ID, n.settings.Err)
		}
	}

	if len(s.witnesses(q)) == 0 {
		return system.Unknownf("no node answers")
	}
	return nil
}

// checkIdentities requires that the nodes are different members of one cluster.
func (s *snapshot) checkIdentities(q *system.Question) error {
	reference := s.reference()
	for _, n := range s.witnesses(q) {
		if first := s.byID(n.valkeyID); first != n {
			return system.Refuse(fmt.Sprintf("the same node answers for %s and %s", first.ID, n.ID),
				"give each node of the recipe its own address, and not that of a proxy or a load balancer")
		}
		knowEachOther := entryByID(reference.entries, n.valkeyID) != nil && entryByID(n.entries, reference.valkeyID) != nil
		if !knowEachOther {
			return system.Refuse(fmt.Sprintf("%s and %s are not in the same cluster", reference.ID, n.ID),
				"correct the recipe if it names the wrong machine; add a node that has lost its nodes.conf again with `valkey-cli --cluster add-node`")
		}
	}
	return nil
}

// checkSilentNodes lets a node that does not answer tidal stop only if its peers agree that it holds no
// slots, or that it has failed. A primary that comes back empty is copied by its replicas.
func (s *snapshot) checkSilentNodes(q *system.Question) error {
	for _, n := range s.stopping(q) {
		if n.answers() {
			continue
		}
		own := s.entryOf(n)
		if own == nil {
			return system.Unknownf("%s does not answer, and its peers know no single node at its address: %v", n.ID, n.silence)
		}

		holdsNoSlots := s.allPeersSay(q, own.id, func(e *entry) bool { return !e.holdsSlots() })
		hasFailed := s.allPeersSay(q, own.id, func(e *entry) bool { return e.has("fail") })
		if !holdsNoSlots && !hasFailed {
			// Only a primary that runs can take part in a plain failover.
			wayOn := s.failoverHint(own, "")
			if !s.allPeersSay(q, own.id, (*entry).isInTouch) {
				wayOn = "wait for the failover, or " + s.failoverHint(own, " force")
			}
			return system.Refuse(fmt.Sprintf("%s does not answer tidal, but is the primary of shard %s for its peers: %v", n.ID, own.shardName(), n.silence),
				wayOn+", and then roll with --only "+n.ID+"; a restart without that can erase the shard")
		}
	}
	return nil
}

// failoverHint tells the operator how to replace a primary by hand. mode is "" or " force".
func (s *snapshot) failoverHint(primary *entry, mode string) string {
	for _, replica := range s.replicasOf(primary) {
		if listed := s.byID(replica.id); listed != nil && listed.answers() {
			return fmt.Sprintf("let %s take over with `valkey-cli -h %s -p %s cluster failover%s`", listed.ID, listed.Values["host"], listed.Values["port"], mode)
		}
	}
	return "give the shard a replica, let that take over with CLUSTER FAILOVER"
}

// checkOtherNodes lets a ready node stop only while all other members are ready and in touch with each
// other, so that a roll never uses up the margin of a damaged cluster.
func (s *snapshot) checkOtherNodes(q *system.Question) error {
	if !slices.ContainsFunc(s.stopping(q), (*node).isReady) {
		return nil
	}

	for _, n := range s.nodes {
		if !n.isReady() && !q.Stops(n.ID) && !q.Excuses(n.ID) {
			return system.Refuse(fmt.Sprintf("%s is not ready: %v", n.ID, n.fault()), system.SkipHint(n.ID))
		}
	}
	return s.checkMembersAreInTouch(q)
}

func (s *snapshot) checkMembersAreInTouch(q *system.Question) error {
	for _, witness := range s.witnesses(q) {
		for i := range witness.entries {
			if seen := &witness.entries[i]; !seen.isInTouch() && !isGhost(seen) && !s.isAway(q, seen.id) {
				return system.Refuse(fmt.Sprintf("%s cannot reach %s", witness.ID, s.describe(seen)),
					"wait, or start that node or mend the network; if it is gone for good, run CLUSTER FORGET on every node")
			}
		}
	}
	return nil
}

// checkSlotsAreAgreed requires that all nodes name the same primary for each slot. One that has not heard of
// a failover would send its clients to the node that is about to stop.
func (s *snapshot) checkSlotsAreAgreed(q *system.Question) error {
	reference := s.reference()
	for _, witness := range s.witnesses(q) {
		if !listsSameSlots(witness, reference) || !listsSameSlots(reference, witness) {
			return system.Refuse(fmt.Sprintf("%s and %s disagree about the primaries of the slots", reference.ID, witness.ID),
				"wait a moment; if this lasts, `valkey-cli --cluster check` shows the difference")
		}
	}
	return nil
}

// listsSameSlots reports whether other has each primary of one with the same slots.
func listsSameSlots(one, other *node) bool {
	return !slices.ContainsFunc(one.entries, func(e entry) bool {
		seen := entryByID(other.entries, e.id)
		return e.holdsSlots() && (seen == nil || !slices.Equal(e.slots, seen.slots))
	})
}
