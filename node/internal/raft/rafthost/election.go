package rafthost

import (
	"cmp"
	"slices"
	"time"

	"go.etcd.io/raft/v3"
	pb "go.etcd.io/raft/v3/raftpb"

	"tidal/node/kit/defects"
)

const (
	electionRounds       = 3  // campaigns of one schedule; a backoff follows
	campaignAfterTicks   = 3  // leaderless ticks before a replica campaigns although no peer was reported down
	campaignBackoffTicks = 20 // additional ticks before it does so again
)

// campaignState schedules the campaigns of a replica that has lost its leader, ahead of raft's election timeout.
type campaignState struct {
	active    bool          // the group is in Stepper.campaigns
	scheduled bool          // the field at is set
	at        time.Duration // time of the next campaign, on the clock given to RunCampaigns
	round     int           // campaigns so far; at most electionRounds
	suspect   uint64        // the suspected replica, which gets no turn; raft.None if there is none
	waited    int           // leaderless ticks towards campaignAfterTicks; negative during the backoff

	leaderless int    // consecutive ticks without a leader; campaigns do not reset it
	ledTerm    uint64 // term of the last tick with a leader; 0: none

	preVote     *pb.Message // the latest pre-vote request ignored because this replica had a leader
	preVoteTick int         // Stepper.ticks at its arrival
}

// reset returns the state without its schedule.
func (r campaignState) reset() campaignState {
	return campaignState{preVote: r.preVote, preVoteTick: r.preVoteTick, leaderless: r.leaderless, ledTerm: r.ledTerm}
}

// suspect schedules a campaign if the replica has no leader or follows the given one, which it then
// forgets. A follower rejects all candidates during its leader's lease, so every survivor has to forget
// the leader. Each must detect the failure itself, so that one bad link cannot depose a healthy leader.
func (s *Stepper) suspect(g *group, leader uint64) {
	switch lead := g.rn.BasicStatus().Lead; {
	case lead != raft.None && lead != leader:
		return
	case lead != raft.None && s.forgetsLeader():
		_ = g.rn.ForgetLeader() // fails only with lease-based reads, which are not enabled
		s.markDirty(g)
	}
	if !g.campaign.active {
		g.campaign = g.campaign.reset()
		g.campaign.active = true
		g.campaign.suspect = leader
		s.campaigns = append(s.campaigns, g)
	}
	if m := g.campaign.preVote; m != nil && s.ticks-g.campaign.preVoteTick <= campaignAfterTicks && s.forgetsLeader() {
		_ = g.rn.Step(m)
	}
}

// deferPreVote saves a pre-vote request that raft ignores because the replica has a leader. If the replica
// suspects that leader shortly afterwards, it responds after all, so the first candidate to detect the
// failure need not retry.
func (s *Stepper) deferPreVote(g *group, m *pb.Message) {
	if st := g.rn.BasicStatus(); st.Lead != raft.None && st.Lead != g.state.Replica && m.GetTerm() == st.GetTerm()+1 {
		g.campaign.preVote = m
		g.campaign.preVoteTick = s.ticks
	}
}

// forgetsLeader is always true in production. Tests inject the two defects to prove that they are found.
func (s *Stepper) forgetsLeader() bool {
	return !defects.On(s.o.Defect == CampaignOnly) && !defects.On(s.o.Defect == TimeoutNowFromAnyone)
}

// NextCampaign returns the time of the earliest scheduled campaign, or false if there is none.
func (s *Stepper) NextCampaign() (at time.Duration, waits bool) {
	for _, g := range s.campaigns {
		if t := g.campaign.at; g.campaign.scheduled && (!waits || t < at) {
			at = t
			waits = true
		}
	}
	return at, waits
}

// RunCampaigns starts the campaigns that are due. The live voters of a group take turns, so that they do
// not split the vote. Call it before Pass, with the same clock.
func (s *Stepper) RunCampaigns(now time.Duration) {
	s.campaigns = slices.DeleteFunc(s.campaigns, func(g *group) bool {
		if s.runCampaign(g, now) {
			g.campaign = g.campaign.reset()
			g.campaign.waited = -campaignBackoffTicks
			return true
		}
		return false
	})
}

// runCampaign campaigns if it is this replica's turn, and reports whether its schedule has ended.
func (s *Stepper) runCampaign(g *group, now time.Duration) bool {
	r := &g.campaign
	lead := g.rn.BasicStatus().Lead
	if s.groups[g.id] != g || (lead != raft.None && (lead != r.suspect || s.forgetsLeader())) {
		return true
	}
	rank, count := s.rank(g, r.suspect)
	switch {
	case count == 0:
		return true // no live quorum, or this replica is not a voter
	case !r.scheduled:
		r.scheduled = true
		r.at = now + time.Duration(rank)*s.o.Stagger
	}
	if r.at > now {
		return false
	}
	if defects.On(s.o.Defect == TimeoutNowFromAnyone) {
		_ = g.rn.Step(&pb.Message{Type: pb.MsgTimeoutNow.Enum(), From: &r.suspect, To: &g.state.Replica, Term: &g.state.Term})
	} else {
		_ = g.rn.Campaign() // starts with a pre-vote, and returns no error
	}
	s.markActive(g)
	r.round++
	// Replicas that detected the failure at different times may collide; the backoff separates them.
	r.at = now + time.Duration(count<<(r.round-1)+rank)*s.o.Stagger
	return r.round >= electionRounds
}

// rank returns this replica's position among the candidates, and their number. The candidates are the live
// voters except the suspect. Both results are 0 if there is no live quorum or this replica is not a
// candidate.
func (s *Stepper) rank(g *group, suspect uint64) (rank, count int) {
	isUp := func(id uint64) bool { return id == g.state.Replica || s.peers.isUp(g.nodes[id]) }
	if !g.quorum(isUp) {
		return 0, 0
	}
	var candidates []uint64
	for _, id := range g.log.Applied().Conf.GetVoters() {
		if id != suspect && isUp(id) {
			candidates = append(candidates, id)
		}
	}
	slices.SortFunc(candidates, func(a, b uint64) int {
		return cmp.Or(cmp.Compare(s.o.Prefer(g.id, g.nodes[b]), s.o.Prefer(g.id, g.nodes[a])), cmp.Compare(a, b))
	})
	rank = slices.Index(candidates, g.state.Replica)
	if rank < 0 {
		return 0, 0
	}
	return rank, len(candidates)
}

// SetOverloaded sets whether any node is overloaded.
func (s *Stepper) SetOverloaded(overloaded bool) { s.overloaded = overloaded }

// tickLeaderless counts leaderless ticks and schedules a campaign after campaignAfterTicks, so that a
// failed election or hand-over does not cost a full election timeout. Under overload the votes for a leader's
// successor can take longer than that, so that term is left to raft's timeout.
func (s *Stepper) tickLeaderless(g *group) {
	g.campaign.leaderless++
	if g.state.Lead != raft.None {
		g.campaign.leaderless = 0
		g.campaign.ledTerm = g.state.Term
		g.conflictUntil = 0
	}
	slowVotes := s.overloaded && g.campaign.ledTerm != 0 && g.state.Term == g.campaign.ledTerm+1
	switch {
	case g.state.Lead != raft.None || g.campaign.active || slowVotes:
		g.campaign.waited = 0
		return
	case g.campaign.waited < campaignAfterTicks:
		g.campaign.waited++
		return
	}
	if _, count := s.rank(g, raft.None); count > 0 {
		s.suspect(g, raft.None)
	}
}

// parksProposals reports whether a leader holds proposals back because it has no live quorum. Appended
// entries would have an unknown outcome; parked ones can be retried elsewhere once raft deposes the
// leader. A returning node counts only after its replica has responded, because it may follow another
// leader by then.
func (s *Stepper) parksProposals(g *group) bool {
	if !g.state.Leads || len(g.queued) == 0 || s.peers.down+len(g.silent) == 0 {
		return false
	}
	return !g.quorum(func(id uint64) bool { return id == g.state.Replica || (!g.silent[id] && !s.peers.isDown(g.nodes[id])) })
}

// markSilent records that a follower's node went down. It counts for the quorum again once its replica responds.
func (g *group) markSilent(id uint64) {
	if g.silent == nil {
		g.silent = map[uint64]bool{}
	}
	g.silent[id] = true
}

// resendTimeoutNow repeats MsgTimeoutNow to the target of a hand-over. Raft sends it once, and it may be
// lost, or ignored by a target that is campaigning.
func (s *Stepper) resendTimeoutNow(g *group) {
	if g.transfer == nil || !g.state.Leads {
		return
	}
	if last, _ := g.log.LastIndex(); g.progressOf(g.transfer.to).Match >= last {
		s.send(g, &pb.Message{Type: pb.MsgTimeoutNow.Enum(), From: &g.state.Replica, To: &g.transfer.to, Term: &g.state.Term})
	}
}

// acceptsTimeoutNow reports whether a MsgTimeoutNow is for this term and from its leader, if one is known.
// From another replica it would depose a healthy leader and inflate the term.
func (s *Stepper) acceptsTimeoutNow(g *group, m *pb.Message) bool {
	if defects.On(s.o.Defect == TimeoutNowFromAnyone) {
		return true
	}
	st := g.rn.BasicStatus()
	return m.GetTerm() == st.GetTerm() && (st.Lead == m.GetFrom() || st.Lead == raft.None)
}
