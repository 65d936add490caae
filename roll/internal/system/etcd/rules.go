package etcd

import (
	"context"
	"errors"
	"fmt"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"tidal/roll/internal/system"
)

// mayStop applies the rules for the quorum. The first rule that does not pass gives the answer.
func (s *snapshot) mayStop(q *system.Question) (system.Effects, error) {
	rules := []func(*system.Question) error{
		s.checkAnswers,
		s.checkIdentities,
		s.checkCorruption,
		s.checkSilentNodesAreDown,
		s.checkOtherVoters,
		s.checkQuorum,
		s.checkLeaderHandsOver,
	}
	for _, rule := range rules {
		if err := rule(q); err != nil {
			return system.Effects{}, err
		}
	}

	effects := system.Effects{Warnings: s.warnings()}
	if s.stopsOnlyVoter(q) {
		effects.Outages = []system.Harm{system.InPlaceOutage(s.voters()[0].node, "add two voters first")}
	}
	return effects, nil
}

// stopsOnlyVoter reports whether the cluster has a single voter, which serves and would stop. That loses no data,
// because etcd acknowledges a write only once it is on the disk.
func (s *snapshot) stopsOnlyVoter(q *system.Question) bool {
	voters := s.voters()
	if q.IsSwitchover() || len(voters) != 1 || !voters[0].isHealthy() || !q.Stops(voters[0].node) {
		return false
	}

	// Beside a node that etcd does not list, the voter may be a member that has lost its data and founded a cluster.
	return !slices.ContainsFunc(s.members, func(m *member) bool { return s.entryOf(m) == nil })
}

// checkAnswers gives an unknown if a query has failed for a cause that says nothing about the member,
// such as a missing password.
func (s *snapshot) checkAnswers(q *system.Question) error {
	for _, m := range s.members {
		if q.Excuses(m.node) {
			continue
		}
		failure := m.status.Err
		if m.answers() {
			failure = m.fault()
		}
		if system.IsUnknown(failure) && !s.isStuck(m) {
			return system.Unknownf("%s: %v", s.nameOf(m), failure)
		}
		if m.list.Err != nil {
			return system.Unknownf("%s does not list the members: %v", s.nameOf(m), m.list.Err)
		}
	}

	if len(s.entries()) == 0 {
		return system.Unknownf("%v", errNoMemberList)
	}
	return nil
}

// isStuck reports whether a read through a member hangs while another member has applied more. That shows a fault of
// the member, such as a frozen disk, which keeps it from even learning what is committed.
func (s *snapshot) isStuck(m *member) bool {
	readHangs := errors.Is(m.readErr, system.ErrTimeout) || errors.Is(m.readErr, rpctypes.ErrTimeout)
	isAhead := func(other *member) bool {
		return other.isHealthy() && other.status.Value.GetRaftAppliedIndex() > m.status.Value.GetRaftAppliedIndex()
	}
	return readHangs && slices.ContainsFunc(s.members, isAhead)
}

// checkIdentities requires that the nodes are different members of one cluster.
func (s *snapshot) checkIdentities(*system.Question) error {
	const rejoinHint = "correct the recipe if it names the wrong machine. Otherwise stop that member by hand, save any keys that clients " +
		"have written to it alone, and add it again with `etcdctl member remove` and `etcdctl member add`"

	var reference *member
	for _, m := range s.members {
		if reference == nil && len(m.list.Value.GetMembers()) == len(s.entries()) {
			reference = m
		}
	}

	for _, m := range s.members {
		if !m.answers() {
			continue
		}
		isInOtherCluster := m.status.Value.GetHeader().GetClusterId() != reference.status.Value.GetHeader().GetClusterId()
		if isInOtherCluster || s.entryOf(m) == nil {
			return system.Refuse(fmt.Sprintf("%s belongs to another cluster than %s", s.nameOf(m), s.nameOf(reference)), rejoinHint)
		}
		if m.list.Value != nil && !slices.Equal(memberIDs(m.list.Value), memberIDs(reference.list.Value)) {
			return system.Refuse(fmt.Sprintf("%s and %s list different members", s.nameOf(m), s.nameOf(reference)),
				"wait if a member is just being added or removed; if this lasts, "+rejoinHint)
		}
		if first := s.byID(m.id); first != m {
			return system.Refuse(fmt.Sprintf("the same member answers for %s and %s", s.nameOf(first), s.nameOf(m)),
				"give each node of the recipe the address of its own member, and not that of a proxy or a load balancer")
		}
	}
	return nil
}

func memberIDs(list *pb.MemberListResponse) []uint64 {
	var ids []uint64
	for _, entry := range list.GetMembers() {
		ids = append(ids, entry.GetID())
	}
	slices.Sort(ids)
	return ids
}

func (s *snapshot) checkCorruption(*system.Question) error {
	if slices.ContainsFunc(s.members, func(m *member) bool { return m.hasAlarm(pb.AlarmType_CORRUPT) }) {
		return system.Refuse("etcd has the alarm CORRUPT",
			"a restart repairs no data; `etcdctl alarm list` names the member. Replace it, and then run `etcdctl alarm disarm`")
	}
	return nil
}

// checkSilentNodesAreDown requires that the peers of a node that does not answer tidal have lost it
// too. Otherwise it may be serving clients, and even lead.
func (s *snapshot) checkSilentNodesAreDown(q *system.Question) error {
	for _, silent := range s.members {
		if silent.answers() || !q.Stops(silent.node) {
			continue
		}
		possibleIDs := s.possibleIDsOf(silent)
		if len(possibleIDs) == 0 {
			return system.Unknownf("%s does not answer, and the nodes that do answer know no such member", silent.node)
		}
		isPossibleID := func(id uint64) bool { return slices.Contains(possibleIDs, id) }

		for _, peer := range s.members {
			if peer.connectedPeers.Err != nil {
				return system.Unknownf("%s does not answer, and %s cannot say whether it runs: %v; start it by hand, "+
					"or let this machine reach the members' metrics", silent.node, s.nameOf(peer), peer.connectedPeers.Err)
			}
			isInContact := isPossibleID(peer.status.Value.GetLeader()) || slices.ContainsFunc(peer.connectedPeers.Value, isPossibleID)
			if isInContact {
				return system.Unknownf("%s does not answer tidal, but %s is in contact with it, so it may be serving clients; "+
					"check its address in the recipe, or restart it by hand if it hangs", silent.node, s.nameOf(peer))
			}
		}
	}
	return nil
}

// possibleIDsOf returns etcd's id of a silent node. If that is unknown, the node may be any of the members
// that no other node of the recipe accounts for.
func (s *snapshot) possibleIDsOf(silent *member) []uint64 {
	if silent.id != 0 {
		return []uint64{silent.id}
	}
	var ids []uint64
	for _, m := range s.members {
		if m.node == "" {
			ids = append(ids, m.id)
		}
	}
	return ids
}

// checkOtherVoters lets a healthy node stop only while all other voters are healthy, so that a roll never
// uses up the margin of a damaged cluster. A node that is unhealthy itself takes nothing away, unless
// it served when the plan was made: it may be back in a moment.
func (s *snapshot) checkOtherVoters(q *system.Question) error {
	stopsHealthyNode := slices.ContainsFunc(s.members, func(m *member) bool { return q.Stops(m.node) && m.isHealthy() })
	if !stopsHealthyNode && !q.IsRoutine() {
		return nil
	}

	// A silent node that was not identified is one of the members that the recipe seems to lack.
	unidentifiedExcuses := 0
	for _, m := range s.members {
		if m.id == 0 && q.Excuses(m.node) {
			unidentifiedExcuses++
		}
	}

	for _, m := range s.voters() {
		if m.isHealthy() || q.Stops(m.node) || q.Excuses(m.node) {
			continue
		}
		if m.node == "" && !m.answers() && unidentifiedExcuses > 0 {
			unidentifiedExcuses--
			continue
		}
		return s.refuseForVoter(m, q)
	}
	return nil
}

func (s *snapshot) refuseForVoter(m *member, q *system.Question) error {
	hint := "start that member, or remove it with `etcdctl member remove`; if it runs, add it to the recipe with an address that this machine reaches"
	switch {
	case m.node == "":
	case s.checkQuorum(q) == nil:
		hint = system.SkipHint(m.node)
	default:
		hint = system.RepairHint(m.node)
	}

	if m.answers() {
		return system.Refuse(fmt.Sprintf("%s is unhealthy: %v", s.nameOf(m), m.fault()), hint)
	}
	return system.Refuse(fmt.Sprintf("%s does not answer: %v", s.nameOf(m), m.status.Err), hint)
}

// checkQuorum requires that a majority of the voters is known to stay healthy.
func (s *snapshot) checkQuorum(q *system.Question) error {
	voters := s.voters()
	needed := len(voters)/2 + 1
	remaining := 0
	for _, m := range voters {
		if m.isHealthy() && (q.IsSwitchover() || !q.Stops(m.node)) {
			remaining++
		}
	}
	if remaining >= needed || s.stopsOnlyVoter(q) {
		return nil
	}

	// Without a leader there is no quorum to lose, and a restart may bring it back. But during a routine roll the
	// leader may be missing only for seconds, and a stop would prolong that outage until the node is back.
	if !slices.ContainsFunc(s.members, (*member).hasLeader) && !q.IsRoutine() {
		return nil
	}
	hint := "bring the other voters back first"
	if len(voters) < 3 {
		hint = "etcd needs three voters to serve while one restarts, so add members first"
	}
	return system.Refuse(fmt.Sprintf("%d of %d voters would remain, and the quorum is %d", remaining, len(voters), needed), hint)
}

// checkLeaderHandsOver refuses to stop the leader without a handover, because the cluster would take no
// writes until its next election.
func (s *snapshot) checkLeaderHandsOver(q *system.Question) error {
	if s.stopsOnlyVoter(q) {
		return nil
	}

	for _, m := range s.members {
		if m.leads() && slices.Contains(q.Undrained, m.node) {
			return system.Refuse(m.node+" leads, and would stop without a handover",
				"make sure that `tidal status` shows its role, and the roll will move the leadership first")
		}
	}
	return nil
}

func (s *snapshot) warnings() []string {
	var warnings []string
	if slices.ContainsFunc(s.members, func(m *member) bool { return m.hasAlarm(pb.AlarmType_NOSPACE) }) {
		warnings = append(warnings, "etcd has the alarm NOSPACE, so the canary only reads; "+
			"once there is room, `etcdctl alarm disarm` lets clients write again")
	}
	return warnings
}

// MayStop implements system.Cluster. It begins with the next starts, because a login may be slow, and the members' answers
// must be recent. The further questions are asked only of a cluster that passes the rules for its quorum.
func (c *cluster) MayStop(ctx context.Context, q system.Question) (system.Effects, error) {
	starts := c.observeNextStarts(ctx, &q)

	s := c.observe(ctx, q.Nodes)
	effects, err := s.mayStop(&q)
	if err != nil {
		return system.Effects{}, err
	}

	compared := c.compareCopies(ctx, s)
	if err = s.checkCopiesAgree(compared); err != nil {
		return system.Effects{}, err
	}
	if compared.whyIncomplete != nil {
		effects.Unchecked = append(effects.Unchecked, system.Unchecked{Question: "whether the members have the same keys", Why: compared.whyIncomplete})
	}

	unchecked, err := s.checkNextStarts(starts)
	if err != nil {
		return system.Effects{}, err
	}
	effects.Unchecked = append(effects.Unchecked, unchecked...)

	if err = c.checkVersions(ctx, s, starts, &q, &effects); err != nil {
		return system.Effects{}, err
	}

	if s.stopsOnlyVoter(&q) {
		c.addLossOfOnlyCopy(ctx, &effects, s.voters()[0].node, &q)
		return effects, nil
	}

	stopsLeader := slices.ContainsFunc(s.members, func(m *member) bool { return m.leads() && m.isHealthy() && q.Stops(m.node) })
	if stopsLeader && !q.IsLastLook {
		c.observeConnections(ctx, s)
		var successor *member
		successor, unchecked, err = c.findSuccessor(ctx, s, successorRequest{stopping: q.Nodes, switchover: q.Switchover, logsIn: q.LogsIn})
		if err != nil {
			return system.Effects{}, err
		}
		effects.Successor = successor.node
		effects.Unchecked = append(effects.Unchecked, unchecked...)
	}
	return effects, nil
}

// addLossOfOnlyCopy names the loss if the only voter keeps its data in a folder that its stop erases.
func (c *cluster) addLossOfOnlyCopy(ctx context.Context, effects *system.Effects, node string, q *system.Question) {
	if !q.LogsIn {
		return
	}

	folders, err := c.dataFoldersOf(ctx, node)
	if err != nil {
		effects.Unchecked = append(effects.Unchecked, system.Unchecked{Question: "whether the only voter's data outlast its stop", Why: err})
	}

	for _, folder := range folders {
		fate := c.recipe.AskAboutFolder(ctx, q, node, folder)
		effects.Unchecked = append(effects.Unchecked, fate.Unchecked...)
		if fate.ErasedPlace == "" {
			continue
		}

		effects.Losses = append(effects.Losses, system.Harm{
			Subject: "all keys",
			Detail:  "would be erased, because they are kept in " + fate.ErasedPlace,
			Remedy:  "save them with `etcdctl snapshot save`, and restore them into a folder that lasts",
		})
		return
	}
}
