package rafthost

import (
	"slices"

	"go.etcd.io/raft/v3"
	pb "go.etcd.io/raft/v3/raftpb"
)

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
