package rafthost

import (
	"slices"

	"go.etcd.io/raft/v3"
	pb "go.etcd.io/raft/v3/raftpb"

	"tidal/node/internal/format/raftwire"
	"tidal/node/kit/defects"
)

// announceState spreads the commit index between appends, so that the reads of followers are recent. Raft's own empty
// append would cost each follower a sync and a response.
type announceState struct {
	// unannounced holds, on a leader, the followers that were not sent the commit index.
	unannounced []uint64
	// announced is, on a follower, the commit index of announcer that raft has not taken yet, or 0.
	announced uint64
	announcer leadership
}

// withholdCommit records that a follower is not sent an append with only the commit index.
func (s *Stepper) withholdCommit(g *group, follower uint64) {
	if !s.o.Defers {
		return
	}
	if !slices.Contains(g.unannounced, follower) {
		g.unannounced = append(g.unannounced, follower)
	}
	s.deferWork(g)
}

// noteAppend records that a follower gets the commit index with an append.
func (g *group) noteAppend(follower uint64) {
	g.unannounced = slices.DeleteFunc(g.unannounced, func(id uint64) bool { return id == follower })
}

// announceCommit sends the commit index to the followers that lack it.
func (s *Stepper) announceCommit(g *group) {
	if st := g.rn.BasicStatus(); st.Lead == g.state.Replica {
		for _, id := range g.unannounced {
			s.send(g, &pb.Message{Type: raftwire.MsgCommit.Enum(), From: &st.Lead, To: &id, Term: st.Term, Commit: st.Commit})
		}
	}
	g.unannounced = nil
}

// handleCommit notes the commit index in a message of the leader.
func (s *Stepper) handleCommit(g *group, m *pb.Message) {
	from := leadership{m.GetFrom(), m.GetTerm()}
	if from != g.leadership() {
		return
	}
	if from != g.announcer {
		g.announcer = from
		g.announced = 0
	}
	g.announced = max(g.announced, m.GetCommit())
	s.markDirty(g)
}

// takeAnnounced commits the announced entries that the log has. An entry of the leader's term is that leader's own, and
// so are all before it.
func (g *group) takeAnnounced() {
	if g.announced == 0 {
		return
	}
	commit := g.rn.BasicStatus().GetCommit()
	if g.announcer != g.leadership() || g.announced <= commit {
		g.announced = 0
		return
	}
	last, _ := g.log.LastIndex() // never fails
	index := min(g.announced, last)
	if term, err := g.log.Term(index); index <= commit || err != nil || (term != g.announcer.term && !defects.On(g.defect == AnnouncedAnyTerm)) {
		return
	}
	g.dropResponse = true
	_ = g.rn.Step(&pb.Message{ // Step fails only for responses
		Type: pb.MsgHeartbeat.Enum(), From: &g.announcer.lead, To: &g.state.Replica, Term: &g.announcer.term, Commit: &index,
	})
}

// A replica acts on the configuration that it has applied, and raft spreads the commit index
// only from a leader. If the leader crashes during a promotion or demotion, the replica with
// the longest log may therefore be a learner in its own configuration and a needed voter in
// that of the others: it rejects every candidate and never campaigns.
//
// Commit hints end that deadlock. Pre-vote messages carry the sender's last applied entry, so
// both sides reach the same configuration without a leader. The hint uses the fields Commit
// (index) and RejectHint (term), which raft ignores in these messages.

// addCommitHint adds the hint to a pre-vote request, and to a non-voter's rejection of one.
func (g *group) addCommitHint(m *pb.Message) {
	if m.GetType() == pb.MsgPreVote || (m.GetType() == pb.MsgPreVoteResp && m.GetReject() && !g.isVoter()) {
		a := g.log.Applied()
		m.Commit = &a.Index
		m.RejectHint = &a.Term
	}
}

// takeCommitHint commits the hinted entry if a leaderless replica has it.
func (g *group) takeCommitHint(m *pb.Message) {
	senderTerm := m.GetTerm()
	switch {
	case m.GetType() == pb.MsgPreVote && !g.isVoter():
		senderTerm-- // a pre-vote is for the next term
	case m.GetType() != pb.MsgPreVoteResp:
		return
	}
	st := g.rn.BasicStatus()
	if st.Lead != raft.None || m.GetCommit() <= st.GetCommit() {
		return
	}
	if term, err := g.log.Term(m.GetCommit()); err != nil || term != m.GetRejectHint() {
		return
	}
	// An empty append without a sender moves the commit index and installs no leader. The replica
	// enters the sender's term, because the leader of an older one may lack the entry.
	_ = g.rn.Step(&pb.Message{
		Type: pb.MsgApp.Enum(), To: &g.state.Replica, Term: new(max(senderTerm, st.GetTerm())),
		Index: m.Commit, LogTerm: m.RejectHint, Commit: m.Commit,
	})
}

// isVoter reports whether this replica is a voter of the configuration that it has applied.
func (g *group) isVoter() bool {
	conf := g.log.Applied().Conf
	return slices.Contains(conf.GetVoters(), g.state.Replica) || slices.Contains(conf.GetVotersOutgoing(), g.state.Replica)
}
