package nats

import (
	"fmt"
	"slices"
	"strings"

	"tidal/roll/internal/system"
)

// This file refuses a stop that a damaged stream or consumer could not bear. No flag overrides these rules.
// effects.go names what a stop costs a healthy one.

// affectedGroups returns the streams and consumers that have a replica on a server that would stop. It leaves
// out ordered consumers, because their clients replace them without a failure, and those that are made for one query.
func (s *snapshot) affectedGroups(q *system.Question) []*group {
	return slices.DeleteFunc(slices.Clone(s.groups), func(g *group) bool {
		return len(g.stoppingReplicas(q)) == 0 || g.consumerConfig.isOrdered() || g.isShortLived()
	})
}

func (s *snapshot) checkGroups(q *system.Question) error {
	for _, g := range s.affectedGroups(q) {
		var err error
		if g.leader() == nil {
			err = s.checkLeaderlessGroup(q, g)
		} else {
			err = s.checkGroup(q, g)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// checkEmptyServersStartSingly protects the last copy of a group in memory. Servers that are down come back empty, and a
// majority of those can elect an empty leader, which that copy then follows.
func (s *snapshot) checkEmptyServersStartSingly(q *system.Question) error {
	startingCount := len(q.Nodes) - len(s.stopping(q))
	for _, g := range s.groups {
		absentCount := g.memberCount() - len(g.replicas)
		if g.isInMemory && min(startingCount, absentCount) >= majorityOf(g.memberCount()) {
			return system.Refuse(fmt.Sprintf("most replicas of %s would start empty together, and could erase the rest", g),
				"start one server at a time, with --only")
		}
	}
	return nil
}

// checkLeaderlessGroup judges a group of which no node of the recipe is the leader.
func (s *snapshot) checkLeaderlessGroup(q *system.Question, g *group) error {
	var holders []*server
	for _, r := range g.replicas {
		holders = append(holders, r.server)
	}

	for _, r := range g.stoppingReplicas(q) {
		if r.view.Leader != "" && s.byName(r.view.Leader) == nil {
			return s.errLeaderCannotBeAsked(g.String(), r.view.Leader)
		}
		if r.view.Leader != "" || s.isRoutine(q) || spoilsElection(q, holders, g.memberCount()) {
			return system.RefuseForNow(fmt.Sprintf("%s is electing a leader", g), electionHint)
		}
	}
	return nil // The group serves nobody, and a restart may be its repair.
}

// checkGroup requires that a group with a leader keeps its quorum. If it has too few replicas for that
// in any case, all those that stay must have caught up.
func (s *snapshot) checkGroup(q *system.Question, g *group) error {
	size := g.memberCount()
	if g.configuredSize > 0 && size > g.configuredSize {
		return system.RefuseForNow(fmt.Sprintf("%s is moving to other servers", g), "wait until the move has finished")
	}

	leader := g.leader()
	if g.isStream() && !s.hasReachedWantedPosition(g, leader) {
		return system.Refuse(fmt.Sprintf("a follower of %s has messages that its leader %s lacks", g, leader.server.node),
			"the replicas have diverged, and a restart may erase those messages; `nats server stream-check` shows the difference. "+
				"Save what you need, and choose the replica to keep; "+g.rebuildHint("SERVER"))
	}

	stopsUsefulReplica := q.Stops(leader.server.node) || len(q.ServedInPlan) > 0
	remaining := 0
	if leader.server.canBeCountedOn(q) {
		remaining++
	}

	var behind []string
	for i := range leader.view.Peers {
		peer := &leader.view.Peers[i]
		listed := s.byName(peer.Name)
		switch {
		case listed != nil && q.Stops(listed.node):
			// Even a replica that is behind votes, and confirms new messages.
			stopsUsefulReplica = stopsUsefulReplica || peer.isInContact()
		case s.isCaughtUp(g, peer) && (listed == nil || listed.canBeCountedOn(q)):
			remaining++
		default:
			behind = append(behind, s.describe(peer.Name))
		}
	}

	needed := min(majorityOf(size), size-len(g.stoppingReplicas(q)))
	if remaining >= needed || !stopsUsefulReplica {
		return nil
	}
	reason := fmt.Sprintf("%s would keep %d of %d replicas that have caught up", g, remaining, size)
	if len(behind) > 0 {
		reason += "; offline or behind: " + strings.Join(behind, ", ")
	}
	return system.RefuseForNow(reason, "start those that are down, and wait until all have caught up, or restart them first with --only; "+
		"`nats stream report` shows the replicas")
}
