package rafthost

import (
	"slices"

	pb "go.etcd.io/raft/v3/raftpb"
	"go.etcd.io/raft/v3/tracker"

	"tidal/node/internal/format/raftwire"
	"tidal/node/kit/defects"
)

// followerReads is a follower's state for linearizable reads. It asks its leader for the commit index, once for all
// the reads of a pass, and answers them when it has applied that index.
type followerReads struct {
	unasked []func(error)
	// Invariant: the numbers ascend up to lastQuestion, and all questions went to askedOf.
	questions    []question
	lastQuestion uint64
	askedOf      leadership
	// silentUntil is the tick up to which reads are refused, because a question has expired.
	silentUntil int
}

// leadership is a leader in a term.
type leadership struct{ lead, term uint64 }

// question is a request for a read index, with the reads that wait for it.
type question struct {
	number uint64
	tick   int    // at which it was asked
	index  uint64 // 0 until the leader has answered
	done   []func(error)
}

// leadership returns raft's own view, which may be ahead of g.state.
func (g *group) leadership() leadership {
	st := g.rn.BasicStatus()
	return leadership{st.Lead, st.GetTerm()}
}

// ReadAsFollower is Read for a replica that does not lead. done gets ErrNoGroup, or ErrNotFollowing if the replica
// cannot answer soon.
func (s *Stepper) ReadAsFollower(group uint64, done func(error)) {
	g := s.groups[group]
	if g == nil {
		done(ErrNoGroup)
		return
	}
	g.unasked = append(g.unasked, done)
	s.markActive(g)
}

// askLeader sends one question for the new reads of a follower, and refuses the reads that have no prospect of an answer.
func (s *Stepper) askLeader(g *group) {
	if len(g.unasked)+len(g.questions) == 0 {
		return
	}
	if len(g.questions) > 0 && s.ticks-g.questions[0].tick > s.o.ElectionTicks {
		g.silentUntil = s.ticks + s.o.ElectionTicks
	}
	now := g.leadership()
	if now.lead == 0 || now.lead == g.state.Replica || s.ticks < g.silentUntil {
		g.failFollowerReads()
	} else if now != g.askedOf {
		g.failQuestions(len(g.questions))
		g.askedOf = now
	}
	if len(g.unasked) == 0 {
		return
	}
	g.lastQuestion++
	g.questions = append(g.questions, question{number: g.lastQuestion, tick: s.ticks, done: g.unasked})
	g.unasked = nil
	s.send(g, &pb.Message{
		Type: raftwire.MsgReadQuestion.Enum(), From: &g.state.Replica, To: &g.askedOf.lead, Term: &g.askedOf.term,
		Index: &g.lastQuestion, LogTerm: &s.o.Start,
	})
}

// handleQuestion answers a follower's request for a read index.
func (s *Stepper) handleQuestion(g *group, m *pb.Message) {
	mine := leadership{g.state.Replica, m.GetTerm()}
	answer := func(err error) {
		reply := &pb.Message{Type: raftwire.MsgReadAnswer.Enum(), From: m.To, To: m.From, Term: m.Term, Index: m.Index, LogTerm: m.LogTerm}
		if err == nil {
			reply.Commit = new(g.rn.BasicStatus().GetCommit())
		}
		s.send(g, reply)
	}
	s.markActive(g)
	switch {
	case defects.On(s.o.Defect == AnyReplicaAnswers):
		answer(nil)
	case g.leadership() != mine || g.progressOf(m.GetFrom()).State != tracker.StateReplicate:
		answer(ErrNotLeader)
	case g.log.Applied().Term == mine.term && (g.isQuorumWith(m.GetFrom()) || defects.On(s.o.Defect == TwoAreAlwaysAQuorum)):
		// The follower was in this term after its reads had begun, so its question is worth a response to a heartbeat.
		answer(nil)
	default:
		g.newReads = append(g.newReads, answer)
	}
}

// isQuorumWith reports whether this replica and another are a quorum.
func (g *group) isQuorumWith(other uint64) bool {
	conf := g.log.Applied().Conf
	voters := conf.GetVoters()
	return len(conf.GetVotersOutgoing()) == 0 && len(voters) <= 3 && slices.Contains(voters, other) && slices.Contains(voters, g.state.Replica)
}

// handleAnswer takes the leader's read index. It also answers all earlier questions, whose own answers may be lost.
func (s *Stepper) handleAnswer(g *group, m *pb.Message) {
	if m.GetLogTerm() != s.o.Start || g.askedOf != (leadership{m.GetFrom(), m.GetTerm()}) {
		return
	}
	answered := 0
	for answered < len(g.questions) && g.questions[answered].number <= m.GetIndex() {
		answered++
	}
	s.markDirty(g)
	if m.GetCommit() == 0 {
		g.failQuestions(answered)
		return
	}
	for i := range answered {
		if g.questions[i].index == 0 {
			g.questions[i].index = m.GetCommit()
		}
	}
	s.handleCommit(g, m)
}

// releaseFollowerReads answers the reads whose index is applied here. The leader sends its entries before its answer, so
// a replica that lacks the index is behind, and its reads are better served elsewhere.
func (g *group) releaseFollowerReads() {
	for len(g.questions) > 0 && g.questions[0].index != 0 {
		first := g.questions[0]
		last, _ := g.log.LastIndex() // never fails
		var err error
		switch {
		case first.index <= g.log.Applied().Index || defects.On(g.defect == FollowerReadsUnapplied):
		case first.index > max(last, g.lastAppended):
			err = ErrNotFollowing
		default:
			return
		}
		g.questions = slices.Delete(g.questions, 0, 1)
		for _, done := range first.done {
			done(err)
		}
	}
}

// failQuestions refuses the reads of the first n questions.
func (g *group) failQuestions(n int) {
	for _, q := range g.questions[:n] {
		refuse(q.done, ErrNotFollowing)
	}
	g.questions = slices.Delete(g.questions, 0, n)
}

func (g *group) failFollowerReads() {
	g.failQuestions(len(g.questions))
	refuse(g.unasked, ErrNotFollowing)
	g.unasked = nil
}
