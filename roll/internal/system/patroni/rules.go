package patroni

import (
	"cmp"
	"errors"
	"fmt"
	"slices"

	"tidal/roll/internal/system"
)

const listHint = "`patronictl list` and Patroni's log show the cause"

// mayStop implements system.Cluster.MayStop, for a snapshot from observeFor.
func (s *snapshot) mayStop(q *system.Question) (system.Effects, error) {
	if err := s.checkRules(q); err != nil {
		return system.Effects{}, err
	}

	effects := system.Effects{Outages: s.hangingCommits(q), Losses: s.lossesOfDivergedReplicas(q)}
	s.addWarnings(&effects, q)
	s.addUnknownWritesOfSilentNodes(&effects, q)
	if s.restartsLeaderInPlace(q) {
		effects.Outages = []system.Harm{system.InPlaceOutage(s.leader().id, "add a replica that may take over first")}
	}
	s.addEffectsOfLeaderStop(&effects, q)
	return effects, nil
}

// checkRules returns the answer of the first rule that does not pass. A rule passes if its queries were not made yet.
func (s *snapshot) checkRules(q *system.Question) error {
	rules := []func(*system.Question) error{
		s.checkAnswers,
		s.checkRolesAreKnown,
		s.checkIdentities,
		s.checkPatroniIsInCharge,
		s.checkSilentNodesAreDown,
		s.checkLeader,
		s.checkCopiesAgree,
		s.checkOtherReplicas,
		s.checkReplicasCanLogIn,
		s.checkDependants,
		s.checkSuccessor,
		s.checkUnloggedTablesAreKnown,
	}
	for _, rule := range rules {
		if err := rule(q); err != nil {
			return err
		}
	}
	return nil
}

// checkAnswers requires the list of members from every node that answers. A node without it has lost the
// distributed configuration store, and then nobody knows who leads.
func (s *snapshot) checkAnswers(q *system.Question) error {
	for _, n := range s.nodes {
		if n.list.Err != nil && !q.Excuses(n.id) {
			return system.Unknownf("%s does not list the members: %v", n.name(), n.list.Err)
		}
	}
	if !slices.ContainsFunc(s.nodes, (*node).hasList) {
		return system.Unknownf("no node lists the members")
	}
	return nil
}

// checkIdentities requires that the nodes are different members of one cluster, with at most one primary.
func (s *snapshot) checkIdentities(*system.Question) error {
	const recipeHint = "give each node of the recipe the address of its own member of this cluster, and not that of a load balancer"
	reference := s.nodes[slices.IndexFunc(s.nodes, (*node).hasList)]

	// The leader's database is the one that clients use, so any other is the odd one.
	var withData *node
	if leader := s.leader(); leader != nil && leader.isRunning() {
		withData = leader
	}

	for _, n := range s.nodes {
		if !n.answers() {
			continue
		}
		status := &n.status.Value
		if status.Patroni.Scope != reference.status.Value.Patroni.Scope {
			return system.Refuse(fmt.Sprintf("%s belongs to another cluster than %s", n.name(), reference.name()), recipeHint)
		}
		if n.entry != nil && s.nodeOf(n.entry.Name) != n {
			return system.Refuse(fmt.Sprintf("%s and %s are the same member", s.nodeOf(n.entry.Name).name(), n.name()), recipeHint)
		}
		if n.hasList() && n.list.Value.leaderName() != s.list.leaderName() {
			return system.RefuseForNow(fmt.Sprintf("%s and %s see different leaders", reference.name(), n.name()), "wait for the end of a failover; "+listHint)
		}

		if !status.isRunning() {
			continue
		}
		if n.entry == nil {
			return system.Unknownf("%s runs, but Patroni lists no such member; if it has another name, set the node's key member", n.name())
		}
		if withData != nil && status.SystemID != withData.status.Value.SystemID {
			return system.Refuse(fmt.Sprintf("%s has another database than %s", n.name(), withData.name()),
				"correct the recipe if it names the wrong machine; otherwise `patronictl reinit` replaces the data of the wrong member")
		}
		withData = cmp.Or(withData, n)
		if status.isPrimary() && !n.entry.holdsLock() {
			return system.Refuse(n.name()+" is a primary without the leader lock",
				"wait for the end of a failover; if this lasts, it may have writes that no other member has, so save them before it restarts")
		}
	}
	return nil
}

// checkPatroniIsInCharge refuses while Patroni would not manage PostgreSQL as usual.
func (s *snapshot) checkPatroniIsInCharge(*system.Question) error {
	if s.list.IsPaused {
		return system.Refuse("Patroni is paused, and would not restart PostgreSQL", "end the maintenance with `patronictl resume`")
	}
	for _, n := range s.nodes {
		if n.status.Value.InFailsafeMode {
			return system.Refuse("Patroni is in failsafe mode, in which the stop of any member demotes the primary",
				"bring the distributed configuration store back first")
		}
	}
	return nil
}

// checkSilentNodesAreDown requires that Patroni has forgotten a node that does not answer tidal, or lists
// it as stopped. Otherwise it may be serving clients, and even lead.
func (s *snapshot) checkSilentNodesAreDown(q *system.Question) error {
	const advice = "so it may be serving clients; check its address in the recipe, or wait until Patroni has forgotten it"

	for _, silent := range s.nodes {
		if silent.answers() || !q.Stops(silent.id) {
			continue
		}
		if silent.entry != nil && (silent.entry.State != "stopped" || silent.entry.holdsLock()) {
			return system.Unknownf("%s does not answer tidal, but Patroni lists it as %s, %s", silent.id, silent.entry.Role, advice)
		}
		at := slices.IndexFunc(s.nodes, func(n *node) bool { return n.id == "" })
		if silent.entry == nil && at >= 0 {
			return system.Unknownf("%s does not answer tidal, and may be %s, %s", silent.id, s.nodes[at].name(), advice)
		}
		if silent.database.Err == nil && !silent.database.Value.IsReadOnly {
			return system.Refuse(silent.id+" does not answer, but its PostgreSQL takes writes",
				"it may have writes that no other member has, so save them, and then start its Patroni by hand")
		}
	}
	return nil
}

// checkLeader requires a leader that is promoted. During an election, the stop of a replica could remove
// the only one that has the last writes. A node whose PostgreSQL is down takes no part in an election.
func (s *snapshot) checkLeader(q *system.Question) error {
	leader := s.leader()
	if leader == nil {
		stopsRunningNode := slices.ContainsFunc(s.nodes, func(n *node) bool { return q.Stops(n.id) && n.isRunning() })
		if stopsRunningNode || q.IsRoutine() {
			return system.Refuse("no member leads", listHint+"; if no election succeeds, choose a leader with `patronictl failover`")
		}
		return nil
	}

	status := &leader.status.Value
	switch {
	case !leader.answers():
		return system.Unknownf("the leader %s does not answer: %v", leader.name(), leader.status.Err)
	case !status.isRunning():
		return system.Refuse(fmt.Sprintf("the state of the leader %s is: %s", leader.name(), status.State), listHint)
	case s.config.Err != nil:
		return system.Unknownf("the leader %s does not show its settings: %v", leader.name(), s.config.Err)
	case s.database.Err != nil:
		return system.Unknownf("tidal cannot query PostgreSQL on %s: %v", leader.name(), s.database.Err)
	case leader.entry.leadsStandbyCluster():
		return nil
	case !status.isPrimary():
		return system.Refuse(leader.name()+" is listed as the leader, but is no primary",
			"it may still be replaying its log before its promotion, or may have been demoted because Patroni has lost its "+
				"configuration store, such as etcd; its log of Patroni tells which")
	case s.database.Value.IsReadOnly:
		return system.Refuse("the primary "+leader.name()+" is read-only", "reset default_transaction_read_only, which may also be set for tidal's user")
	}
	return nil
}

// checkOtherReplicas lets a healthy node stop only while all other replicas keep up, so that a roll never
// uses up the margin of a damaged cluster. It ignores asynchronous replicas that must not take over, such
// as a delayed one. A replica that is unhealthy itself takes nothing away.
func (s *snapshot) checkOtherReplicas(q *system.Question) error {
	if !s.stopsHealthyNode(q) {
		return nil
	}

	for _, n := range s.nodes {
		if q.Stops(n.id) || q.Excuses(n.id) || n == s.leader() {
			continue
		}
		if n.entry == nil {
			return system.Refuse(n.name()+" is down", s.hintForFailedReplica(n))
		}
		if !n.mayTakeOver() && !n.entry.isSynchronous() {
			continue
		}
		if err := s.checkKeepsUp(n); err != nil {
			return err
		}
	}
	return nil
}

// stopsHealthyNode also counts a node that served when the plan was made, because it may be back in a moment.
func (s *snapshot) stopsHealthyNode(q *system.Question) bool {
	if q.IsRoutine() {
		return true
	}

	return slices.ContainsFunc(s.nodes, func(n *node) bool {
		if !q.Stops(n.id) || !n.isRunning() {
			return false
		}
		return n == s.leader() || s.streams(n)
	})
}

func (s *snapshot) hintForFailedReplica(replica *node) string {
	isOnlyReplica := len(s.nodes) == 2
	switch {
	case replica.id == "":
		return "repair that member first, or tag it nofailover"
	case isOnlyReplica:
		return system.RepairHint(replica.id)
	}
	return system.SkipHint(replica.id)
}

// checkKeepsUp requires that a replica streams and has caught up.
func (s *snapshot) checkKeepsUp(replica *node) error {
	hint := s.hintForFailedReplica(replica)
	if !replica.answers() {
		return system.Refuse(fmt.Sprintf("%s does not answer: %v", replica.name(), replica.status.Err), hint)
	}
	if !replica.isRunning() {
		return system.Refuse(fmt.Sprintf("the state of %s is: %s", replica.name(), replica.status.Value.State), hint)
	}

	fault := s.replicaFault(replica)
	if _, isUnknown := errors.AsType[*system.UnknownError](fault); isUnknown {
		return system.Unknownf("%s: %v", replica.name(), fault)
	}
	if fault != nil {
		return system.Refuse(replica.name()+" does not stream", hint)
	}
	if !s.streams(replica) {
		return nil // It reads the archive by design, and so is always behind.
	}

	if replica.status.Value.Log.IsPaused && replica.mayTakeOver() {
		return system.Refuse(replica.name()+" has paused its replay", "run `select pg_wal_replay_resume()` there, or tag it nofailover")
	}
	if !replica.hasCaughtUp(s.leader().status.Value.position()) {
		return system.RefuseForNow(fmt.Sprintf("%s lags by %d bytes, and does not catch up in time", replica.name(), s.lagOf(replica)),
			"a long query there can hold back its replay. Tag it nofailover if it is delayed on purpose. If it only needs more time, "+
				"raise the value catch_up_limit; a switchover may then pause writes for that long")
	}
	return nil
}

// checkReplicasCanLogIn refuses if the password for replication has expired. Open connections go on
// streaming, but no replica could reconnect after its restart or after a switchover.
func (s *snapshot) checkReplicasCanLogIn(q *system.Question) error {
	if !s.stopsHealthyNode(q) {
		return nil
	}
	for _, to := range s.leader().status.Value.Senders {
		isToMember := s.list.named(to.Name) != nil
		if isToMember && slices.Contains(s.database.Value.ExpiredRoles, to.User) {
			return system.Refuse(fmt.Sprintf("the password of the role %s has expired, so replicas could not reconnect", to.User),
				"extend it with `ALTER ROLE … VALID UNTIL`")
		}
	}
	return nil
}

// checkSuccessor lets the leader stop only after a switchover to a replica that has everything.
func (s *snapshot) checkSuccessor(q *system.Question) error {
	if !s.switchesOver(q) {
		return nil
	}

	leader := s.leader()
	if slices.Contains(q.Undrained, leader.id) {
		return system.Refuse(leader.id+" leads, and would stop without a switchover, which can lose its last writes",
			"make sure that `tidal status` shows its role, and the roll will switch over first")
	}

	if err := s.checkChosenSuccessor(q); err != nil {
		return err
	}

	successor := s.successor(q, nil)
	if successor == nil {
		return system.Refuse("no member can take over from "+leader.id,
			"that needs a replica that streams from the leader, keeps up, and has neither the tag nofailover nor a failed watchdog; "+
				"in synchronous mode it must be a synchronous standby. If all replicas run and have the tag nofailover, "+
				"you can restart the leader in place with --allow-unavailable")
	}
	return s.checkIsEqual(successor)
}

// restartsLeaderInPlace reports whether the leader would stop, and the configuration lets no member take over. Then
// no failover can lose its last writes. A node that Patroni has forgotten rules that out, because its tags are
// unknown, and it could return and take over while the leader is away.
func (s *snapshot) restartsLeaderInPlace(q *system.Question) bool {
	leader := s.leader()
	if leader == nil || !q.Stops(leader.id) || q.IsSwitchover() {
		return false
	}

	hasForgottenNode := slices.ContainsFunc(s.nodes, func(n *node) bool { return n.entry == nil })
	return !hasForgottenNode && !s.listsPossibleSuccessor()
}

// listsPossibleSuccessor reports whether the tags of some replica let it take over, whatever its state is. In
// synchronous mode, Patroni promotes only a synchronous standby.
func (s *snapshot) listsPossibleSuccessor() bool {
	mustBeSynchronous := s.config.Value.isSynchronous() && !s.list.leader().leadsStandbyCluster()

	return slices.ContainsFunc(s.list.Members, func(entry memberEntry) bool {
		isNeverSynchronous := entry.Tags.forbidSync() && !entry.isSynchronous()
		isBarred := entry.Tags.forbidFailover() || (mustBeSynchronous && isNeverSynchronous)
		return !entry.holdsLock() && !isBarred
	})
}
