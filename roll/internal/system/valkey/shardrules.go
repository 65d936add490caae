package valkey

import (
	"cmp"
	"errors"
	"fmt"
	"slices"

	"tidal/roll/internal/system"
)

// This file refuses a stop that a damaged shard could not bear. No flag overrides these rules. effects.go
// names what a stop costs a healthy shard.

// replicasOf returns the members that replicate a primary. A replica that answers knows that best itself.
func (s *snapshot) replicasOf(primary *entry) []*entry {
	var replicas []*entry
	entries := s.entries()
	for i := range entries {
		member := &entries[i]
		if listed := s.byID(member.id); listed != nil {
			member = s.entryOf(listed)
		}
		if member.primaryID == primary.id && !isGhost(member) {
			replicas = append(replicas, member)
		}
	}
	return replicas
}

// stayingReplicasOf leaves out the replicas that would stop, and those that the operator has left out.
func (s *snapshot) stayingReplicasOf(q *system.Question, primary *entry) []*entry {
	return slices.DeleteFunc(s.replicasOf(primary), func(e *entry) bool { return s.isAway(q, e.id) })
}

// stoppingPrimaries returns the nodes that answer, hold slots and would stop.
func (s *snapshot) stoppingPrimaries(q *system.Question) []*node {
	return slices.DeleteFunc(s.stopping(q), func(n *node) bool { return !n.answers() || !n.myself().holdsSlots() })
}

// checkStoppingReplicas requires that the primary of each stopping replica has the data. Otherwise that
// replica may be the last node that has it, and after a restart it could not take over.
func (s *snapshot) checkStoppingReplicas(q *system.Question) error {
	for _, n := range s.stopping(q) {
		own := s.entryOf(n)
		isGoneAlready := n.hasEnded() && !own.isInTouch()
		if own.primaryID == "" || isGoneAlready {
			continue
		}

		primaryEntry := entryByID(s.entries(), own.primaryID)
		primary := s.byID(own.primaryID)
		switch {
		case primaryEntry == nil:
			return system.Unknownf("the other nodes do not know the primary of %s; give it one with CLUSTER REPLICATE", n.ID)
		case !primaryEntry.isInTouch():
			return system.Refuse(fmt.Sprintf("the primary of %s is out of reach, so %[1]s may have the only copy of shard %s", n.ID, primaryEntry.shardName()),
				s.replacementHint(primaryEntry))
		case primary == nil:
			return system.Unknownf("the primary of %s is %s, which the recipe lacks; add that node", n.ID, s.describe(primaryEntry))
		case !primary.answers():
			return system.Unknownf("%s, the primary of %s, does not answer: %v", primary.ID, n.ID, primary.silence)
		case primary.isLoading() || primary.isReplica():
			return system.RefuseForNow(fmt.Sprintf("%s follows %s, which does not serve the shard now", n.ID, primary.ID),
				"wait a moment; if "+primary.ID+" stays a replica, let "+n.ID+" follow the primary with CLUSTER REPLICATE")
		}
	}
	return nil
}

// checkStoppingPrimaries requires a successor for each stopping primary whose shard keeps a replica.
func (s *snapshot) checkStoppingPrimaries(q *system.Question) error {
	for _, primary := range s.stoppingPrimaries(q) {
		if err := s.checkSlotsStandStill(q, primary); err != nil {
			return err
		}
		if len(s.stayingReplicasOf(q, primary.myself())) == 0 && !q.IsSwitchover() {
			continue
		}

		if _, err := s.successorOf(q, primary, nil); err != nil {
			return err
		}
		if slices.Contains(q.Undrained, primary.ID) {
			return system.Refuse(primary.ID+" holds slots, and would stop without a failover",
				"`tidal roll resume` tries the failover again; if the recipe has a drain of its own, that must fail over")
		}
	}
	return nil
}

// checkNoSlotMoves refuses to disturb a migration, whose keys are split between two primaries.
func (s *snapshot) checkNoSlotMoves(primary *node) error {
	movesSlots := func(n *node) bool {
		if !n.answers() {
			return false
		}
		partners := n.myself().migratesWith
		return (n == primary && len(partners) > 0) || slices.Contains(partners, primary.valkeyID)
	}

	// An atomic migration of Valkey 9 shows in no list of nodes. But its connection takes memory on both sides.
	migratesAtomically := primary.info.number("mem_cluster_slot_import")+primary.info.number("mem_cluster_slot_export") > 0
	// Redis counts its own kind since 8.4, and a failover would cancel them.
	hasMigrationTasks := primary.clusterInfo.number("cluster_slot_migration_active_tasks") > 0
	if migratesAtomically || hasMigrationTasks || slices.ContainsFunc(s.nodes, movesSlots) {
		return system.Refuse("a slot is moving to or from "+primary.ID,
			"wait until the resharding has finished; `valkey-cli --cluster fix` closes one that was interrupted")
	}
	return nil
}

// successorOf returns the replica that should take over from a primary. It prefers one without
// cluster-replica-no-failover, and then follows the order of preferred.
func (s *snapshot) successorOf(q *system.Question, primary *node, preferred []string) (*node, error) {
	var candidates []*node
	obstacle := errors.New("it has none that stays")
	var hindered *node
	for _, replica := range s.stayingReplicasOf(q, primary.myself()) {
		if listed := s.byID(replica.id); listed != nil && !q.Switchover.Admits(listed.ID) {
			continue
		}
		if err := s.checkCanTakeOver(q, replica, primary); err != nil {
			obstacle = fmt.Errorf("%s %w", s.describe(replica), err)
			hindered = s.byID(replica.id)
		} else {
			candidates = append(candidates, s.byID(replica.id))
		}
	}
	if len(candidates) == 0 {
		return nil, system.Refuse(fmt.Sprintf("no replica can take over from %s: %v", primary.ID, obstacle), hintAboutSuccessor(hindered, obstacle))
	}

	reluctance := func(n *node) int {
		if n.myself().has("nofailover") {
			return 1
		}
		return 0
	}
	return slices.MinFunc(candidates, func(a, b *node) int {
		return cmp.Or(cmp.Compare(reluctance(a), reluctance(b)), cmp.Compare(system.Rank(preferred, a.ID), system.Rank(preferred, b.ID)))
	}), nil
}

// checkCanTakeOver says why a replica cannot replace its primary promptly and with all keys. Its error
// continues a sentence that begins with the replica's name.
func (s *snapshot) checkCanTakeOver(q *system.Question, member *entry, primary *node) error {
	replica := s.byID(member.id)
	if replica == nil {
		return errors.New("is not in the recipe")
	}
	if fault := replica.fault(); fault != nil {
		return fmt.Errorf("is not ready: %w", fault)
	}

	wantedOffset, wasSeenBefore := s.firstOffsets[primary.valkeyID]
	if !wasSeenBefore {
		wantedOffset = primary.offset()
	}
	isKnownAsReplica := s.allPeersSay(q, member.id, func(e *entry) bool { return e.primaryID == primary.valkeyID })

	switch {
	case replica.info["master_replid"] != primary.info["master_replid"]:
		return errors.New("has another history than the primary")
	case replica.offset() < wantedOffset:
		return errors.New("does not keep up with the primary")
	case !isKnownAsReplica:
		return errors.New("is not yet known as its replica to every node, and so would miss their votes")
	case cmp.Or(replica.info["paused_actions"], "none") != "none":
		return errors.New("has paused its clients")
	case replica.hasFailedToSave():
		return errors.New("has failed to write to its disk, and would refuse writes")
	case replica.exceedsMemoryLimit() && !primary.hasLimitOfAtMost(replica.info.number("maxmemory")):
		return errors.New("holds more than its maxmemory, and would evict keys or refuse writes")
	}
	return replica.fitness.obstacle()
}

// exceedsMemoryLimit reports whether a node holds more than its maxmemory, which only a replica can.
func (n *node) exceedsMemoryLimit() bool {
	limit := n.info.number("maxmemory")
	return limit > 0 && n.info.number("used_memory") > limit+n.info.number("mem_not_counted_for_evict")
}

func (n *node) hasLimitOfAtMost(bytes uint64) bool {
	limit := n.info.number("maxmemory")
	return limit > 0 && limit <= bytes
}
