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
		s.checkCopiesAgree,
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
		// A node that forbids CONFIG will always do so. The effects then assume the worst.
		if n.settings.Err != nil && !system.IsUnknown(n.settings.Err) {
			return system.Unknownf("the settings of %s decide this, and CONFIG GET fails: %v", n.ID, n.settings.Err)
		}
	}

	if len(s.witnesses(q)) == 0 {
		return system.Unknownf("no node answers; check the recipe's addresses, or start the nodes by hand if all are down")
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
// slots, or as a repair. A primary that comes back empty is copied by its replicas.
func (s *snapshot) checkSilentNodes(q *system.Question) error {
	for _, n := range s.stopping(q) {
		if n.answers() {
			continue
		}
		own := s.entryOf(n)
		if own == nil {
			return system.Unknownf("%s does not answer, and its peers know no single node at its address: %v; "+
				"correct its address in the recipe, or start it by hand", n.ID, n.silence)
		}

		holdsNoSlots := s.allPeersSay(q, own.id, func(e *entry) bool { return !e.holdsSlots() })
		if !holdsNoSlots && !s.mayRepairPrimary(q, n) {
			return system.Refuse(fmt.Sprintf("%s does not answer tidal, but is the primary of shard %s for its peers: %v", n.ID, own.shardName(), n.silence),
				s.silentPrimaryHint(q, n))
		}
	}
	return nil
}

// mayRepairPrimary reports whether a silent primary is known to serve nobody. Without a majority, its peers can never
// declare that it has failed. It is then enough that it has ended, and that no replica has keys to lose.
func (s *snapshot) mayRepairPrimary(q *system.Question, primary *node) bool {
	hasFailed := s.allPeersSay(q, primary.valkeyID, func(e *entry) bool { return e.has("fail") })
	isSuspected := s.allPeersSay(q, primary.valkeyID, func(e *entry) bool { return e.has("fail") || e.has("fail?") })
	erasesNothing := primary.hasEnded() && s.replicaWithKeys(s.entryOf(primary)) == nil

	isRoutine := slices.Contains(q.ServedInPlan, primary.ID)
	return !isRoutine && (hasFailed || (isSuspected && erasesNothing))
}

func (s *snapshot) silentPrimaryHint(q *system.Question, primary *node) string {
	own := s.entryOf(primary)
	thenRoll := ", and then roll with --only " + primary.ID + "; a restart without that can erase the shard"

	// Only a primary that runs can take part in a plain failover.
	runs := s.allPeersSay(q, own.id, (*entry).isInTouch)
	hasReplica := len(s.replicasOf(own)) > 0
	switch {
	case runs && hasReplica:
		return s.failoverHint(own, "") + thenRoll
	case runs:
		return "mend what keeps tidal out, such as its address in the recipe, the password or maxclients; the shard has no replica to take over"
	case hasReplica:
		return s.replacementHint(own) + thenRoll
	}
	return "wait for cluster-node-timeout, and then begin a roll with --only " + primary.ID + "; if it hangs, end its process first"
}

// replacementHint tells the operator how to replace a primary that is out of reach. A forced failover still needs the
// votes of most primaries, and without them it answers OK and does nothing.
func (s *snapshot) replacementHint(primary *entry) string {
	voters := slices.DeleteFunc(slices.Clone(s.entries()), func(e entry) bool { return !e.holdsSlots() })
	reachable := slices.DeleteFunc(slices.Clone(voters), func(e entry) bool { return !e.isInTouch() || e.id == primary.id })
	if len(reachable) > len(voters)/2 {
		return "wait for the failover, or " + s.failoverHint(primary, " force")
	}
	return "too few primaries are left to vote, so make sure that this one is down, " + s.failoverHint(primary, " takeover")
}

// failoverHint tells the operator how to replace a primary by hand. mode is "", " force" or " takeover".
func (s *snapshot) failoverHint(primary *entry, mode string) string {
	for _, replica := range s.replicasOf(primary) {
		if listed := s.byID(replica.id); listed != nil && listed.answers() {
			return fmt.Sprintf("let %s take over with `valkey-cli -h %s -p %s cluster failover%s`", listed.ID, listed.Values["host"], listed.Values["port"], mode)
		}
	}
	return "start a replica of the shard and list it in the recipe, let it take over with `cluster failover" + mode + "`"
}

// checkOtherNodes lets a node that is ready, or was so in the plan, stop only while all other members are ready and
// in touch with each other, so that a roll never uses up the margin of a damaged cluster.
func (s *snapshot) checkOtherNodes(q *system.Question) error {
	isRoutine := len(q.ServedInPlan) > 0 || slices.ContainsFunc(s.stopping(q), (*node).isReady)
	if !isRoutine {
		return nil
	}

	for _, n := range s.nodes {
		if !n.isReady() && !q.Stops(n.ID) && !q.Excuses(n.ID) {
			return system.Refuse(fmt.Sprintf("%s is not ready: %v", n.ID, n.fault()), s.hintAboutUnreadyNode(q, n))
		}
	}
	return s.checkMembersAreInTouch(q)
}

// hintAboutUnreadyNode does not advise to bring a silent primary back, because its replicas would copy it even if it
// came back empty.
func (s *snapshot) hintAboutUnreadyNode(q *system.Question, n *node) string {
	if n.wrongAddress != nil {
		return wrongAddressHint
	}

	own := s.entryOf(n)
	isSilentPrimary := !n.answers() && own != nil && own.holdsSlots()
	if isSilentPrimary && s.replicaWithKeys(own) != nil {
		return s.silentPrimaryHint(q, n)
	}

	if own != nil && s.isEveryShardReplicatedWithout(own) {
		return system.SkipHint(n.ID)
	}
	return system.RepairHint(n.ID)
}

// isEveryShardReplicatedWithout reports whether each shard has a primary and a replica beside an absent member. If one
// does not, a roll that skips the member would be refused at that shard, because no failover is possible there.
func (s *snapshot) isEveryShardReplicatedWithout(absent *entry) bool {
	isAnotherMember := func(member *entry) bool { return member.id != absent.id }

	for _, member := range s.entries() {
		if !member.holdsSlots() {
			continue
		}

		hasAnotherReplica := slices.ContainsFunc(s.replicasOf(&member), isAnotherMember)
		if !isAnotherMember(&member) || !hasAnotherReplica {
			return false
		}
	}
	return true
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
			return system.RefuseForNow(fmt.Sprintf("%s and %s disagree about the primaries of the slots", reference.ID, witness.ID),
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
