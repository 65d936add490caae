package rafthost

import (
	"fmt"
	"hash/crc32"
	"slices"

	"go.etcd.io/raft/v3"
	pb "go.etcd.io/raft/v3/raftpb"
	"go.etcd.io/raft/v3/tracker"

	"tidal/node/internal/format/raftwire"
)

// Raft relies on disks that keep what they have synced. If one is put back to an older state, it can form a quorum with
// a replica that was absent, and the group goes on without committed entries. A replica that still has them has
// diverged from its group. Raft would not notice: it acknowledges any append below the commit index without a
// comparison. The checks in this file therefore run before raft sees a message.

const (
	// maxTermStarts bounds the positions that a replica remembers for sendTermStarts.
	maxTermStarts = 16
	// conflictPatience is the number of election timeouts for which conflicting replicas do not elect each other.
	conflictPatience = 5
)

// Divergence reports a replica that holds committed entries which its group has lost.
type Divergence struct {
	Group  uint64
	Leader string // the node whose log contradicts the replica's
}

// position identifies an entry of a log.
type position struct {
	index, term uint64
	// checksum is that of the entry's data, or 0 if it is unknown. The term alone is not enough: a disk that has
	// forgotten its vote lets a second leader use the same term.
	checksum uint64
}

// divergenceState is what a replica keeps in memory for the comparison of logs.
type divergenceState struct {
	// termStarts has the first entry of each of the latest terms that began to be committed in this run.
	termStarts []position
	// committedTerm is the term of the last entry that raft has handed out as committed; 0: none in this run.
	committedTerm uint64
	// uncomparedIndex is the commit index with which raft has last answered an append below it.
	uncomparedIndex uint64
	// lastAtOpen is the last index of the log when the replica was opened.
	lastAtOpen uint64
	// presumedCommit is the index up to which entries count as committed, whatever the commit index: see retireDiverged.
	presumedCommit uint64
	// conflictUntil is the tick up to which pre-votes with conflicting replicas are dropped; 0: there was no conflict.
	conflictUntil int
}

// checksumOf returns the checksum of an entry's data, which is never 0.
func checksumOf(e *pb.Entry) uint64 { return 1 + uint64(crc32.ChecksumIEEE(e.GetData())) }

// storedChecksum returns the checksum of an entry, or 0 if the log cannot provide it.
func (g *group) storedChecksum(index uint64) uint64 {
	entries, err := g.log.Entries(index, index+1, 0)
	if err != nil {
		return 0
	}
	return checksumOf(entries[0])
}

// contradicts reports whether a log that has p cannot have all the entries that this replica has committed.
func (g *group) contradicts(p position) bool {
	commit := max(g.log.Hard().Commit, min(g.presumedCommit, g.log.Last()))
	start := g.log.Start()

	// Terms never fall along a log, so the nearest committed entry bounds the term of any other index.
	nearest := min(max(p.index, start), commit)
	term, err := g.log.Term(nearest)
	switch {
	case err != nil:
		return false // raft reports the damage when it reads the entry
	case p.index > commit && p.term < term:
		return true
	case p.index < start && p.term > term:
		return true
	case p.index == nearest && p.term != term:
		return true
	}

	return g.hasOtherData(p)
}

// hasOtherData reports whether the log has an entry of the same index and term as p, but with other data.
func (g *group) hasOtherData(p position) bool {
	if p.checksum == 0 {
		return false
	}
	if term, err := g.log.Term(p.index); err != nil || term != p.term {
		return false
	}

	own := g.storedChecksum(p.index)
	return own != 0 && own != p.checksum
}

// contradictsAppend is contradicts for the entries of an append, and for the one before them.
func (g *group) contradictsAppend(m *pb.Message) bool {
	if g.contradicts(position{m.GetIndex(), m.GetLogTerm(), m.GetVote()}) {
		return true
	}

	for _, e := range m.GetEntries() {
		if e.GetIndex() > g.log.Last() {
			break
		}
		if g.contradicts(position{e.GetIndex(), e.GetTerm(), checksumOf(e)}) {
			return true
		}
	}
	return false
}

// bindsLeaderOf reports whether the leader of a term must have all entries that are committed here. An earlier
// leader may lack them in a healthy group too.
func (g *group) bindsLeaderOf(term uint64) bool { return term >= g.log.Hard().Term }

// compareLogs reports whether raft may see a message. It retires the replica if the message proves its divergence.
func (s *Stepper) compareLogs(g *group, m *pb.Message) bool {
	switch m.GetType() { //nolint:exhaustive // the others say nothing about a log
	case pb.MsgApp:
		return s.compareAppend(g, m)
	case pb.MsgAppResp:
		return s.compareAcknowledgement(g, m)
	case pb.MsgPreVote:
		return s.mayElect(g, position{index: m.GetCommit(), term: m.GetRejectHint()})
	case pb.MsgPreVoteResp:
		return m.GetReject() || s.mayElect(g, position{index: m.GetIndex(), term: m.GetLogTerm()})
	}
	return true
}

func (s *Stepper) compareAppend(g *group, m *pb.Message) bool {
	if !g.bindsLeaderOf(m.GetTerm()) {
		return true
	}
	if g.contradictsAppend(m) {
		s.retireDiverged(g, m.GetFrom())
		return false
	}

	if commit := g.log.Hard().Commit; m.GetIndex() < commit {
		g.uncomparedIndex = commit
	}
	return true
}

// compareAcknowledgement keeps a leader from counting a follower that acknowledges an entry which the leader does not
// have. The follower cannot see that in an append which ends earlier, so the leader tells it.
func (s *Stepper) compareAcknowledgement(g *group, m *pb.Message) bool {
	claimed := position{m.GetIndex(), m.GetLogTerm(), m.GetVote()}
	isBeyondLog := claimed.index > g.log.Last()
	if m.GetReject() || (!isBeyondLog && claimed.term == 0) {
		return true
	}
	if g.leadership() != (leadership{g.state.Replica, m.GetTerm()}) {
		return true // raft ignores it
	}

	own := position{index: claimed.index}
	if !isBeyondLog {
		term, err := g.log.Term(claimed.index)
		if err != nil || (term == claimed.term && !g.hasOtherData(claimed)) {
			return true
		}
		own.term = term
		own.checksum = g.storedChecksum(claimed.index)
	}

	s.sendPosition(g, m.GetFrom(), m.GetTerm(), own)
	s.markDirty(g) // the next pass flushes the message
	return false
}

// mayElect reports whether this replica takes part in a pre-vote with another, which has committed p. A returning
// replica can have the highest term, and as the leader it would retire all the others. Conflicting replicas therefore
// ignore each other, and a quorum that agrees wins. If there is none, raft chooses after all, so that the loser
// reports the loss.
func (s *Stepper) mayElect(g *group, p position) bool {
	if !g.contradicts(p) {
		return true
	}

	if g.conflictUntil == 0 {
		g.conflictUntil = s.ticks + conflictPatience*s.o.ElectionTicks
	}
	return s.ticks >= g.conflictUntil
}

// addPosition adds what the receiver needs for its comparison to a message. It uses fields that raft ignores in
// the message's type.
func (g *group) addPosition(m *pb.Message) {
	switch m.GetType() { //nolint:exhaustive // the others say nothing about a log
	case pb.MsgApp:
		// A follower that has matched once keeps matching, so only a probe needs the checksum.
		if g.progressOf(m.GetTo()).State == tracker.StateProbe {
			m.Vote = new(g.storedChecksum(m.GetIndex()))
		}
	case pb.MsgAppResp:
		if m.GetReject() || m.GetIndex() != g.uncomparedIndex {
			return
		}
		if term, err := g.log.Term(m.GetIndex()); err == nil {
			m.LogTerm = &term
			m.Vote = new(g.storedChecksum(m.GetIndex()))
		}
	case pb.MsgPreVoteResp:
		applied := g.log.Applied()
		m.Index = &applied.Index
		m.LogTerm = &applied.Term
	}
}

// noteTermStarts records the entries that begin a term among newly committed ones.
func (g *group) noteTermStarts(committed []*pb.Entry) {
	for _, e := range committed {
		if e.GetTerm() == g.committedTerm {
			continue
		}
		g.committedTerm = e.GetTerm()
		g.termStarts = append(g.termStarts, position{index: e.GetIndex(), term: e.GetTerm()})
	}

	if excess := len(g.termStarts) - maxTermStarts; excess > 0 {
		g.termStarts = slices.Delete(g.termStarts, 0, excess)
	}
}

// sendTermStarts precedes a snapshot. The log no longer has the entries that the follower could compare, but two
// histories part at the start of a term.
func (s *Stepper) sendTermStarts(g *group, to, term uint64) {
	for _, start := range g.termStarts {
		s.sendPosition(g, to, term, start)
	}
}

func (s *Stepper) sendPosition(g *group, to, term uint64, p position) {
	s.send(g, &pb.Message{
		Type: raftwire.MsgPosition.Enum(), From: &g.state.Replica, To: &to, Term: &term,
		Index: &p.index, LogTerm: &p.term, Vote: &p.checksum,
	})
}

// comparePosition retires the replica if a position in the log of a leader contradicts it, and otherwise returns true.
func (s *Stepper) comparePosition(g *group, leader leadership, p position) bool {
	if !g.bindsLeaderOf(leader.term) || !g.contradicts(p) {
		return true
	}

	s.retireDiverged(g, leader.lead)
	return false
}

// retireDiverged closes a replica for the rest of the run. Its data stays on the disk as it is.
func (s *Stepper) retireDiverged(g *group, leader uint64) {
	s.close(g)
	s.retired[g.id] = true
	s.unreported = append(s.unreported, Divergence{Group: g.id, Leader: g.nodes[leader]})

	g.gauge.Current.Store(false)
	g.gauge.Whole.Store(false)
	s.o.Events(Event{Group: g.id, Was: g.state, State: State{Replica: g.state.Replica, Term: g.state.Term}})

	// A crash can lose the commit index of acknowledged entries. Now that a loss is proven, no leader may replace them.
	for _, other := range s.list {
		other.presumedCommit = other.lastAtOpen
	}

	if g.vital {
		s.stopLeading()
	}
}

// keepsAllData reports whether no replica may be deleted or replaced by a snapshot. Once one group has diverged, others
// may have too, although their leaders' logs no longer show it.
func (s *Stepper) keepsAllData() bool { return len(s.retired) > 0 }

// refusesSnapshot reports whether a snapshot would replace data that the node keeps.
func (s *Stepper) refusesSnapshot(g *group) bool { return s.keepsAllData() && g.lastAtOpen > 0 }

// stopLeading makes all replicas follow for the rest of the run. A node cannot serve without its vital groups, but the
// other groups may need its votes and acknowledgements for their quorums.
func (s *Stepper) stopLeading() {
	s.onlyFollows = true

	for _, g := range s.list {
		status := g.rn.BasicStatus()
		if status.RaftState == raft.StateFollower {
			continue
		}
		// Raft has no call to resign, but any message of a later term has that effect.
		_ = g.rn.Step(&pb.Message{ // fails only for a removed replica, which does not lead
			Type: pb.MsgHeartbeatResp.Enum(), From: &g.state.Replica, To: &g.state.Replica, Term: new(status.GetTerm() + 1),
		})
		s.markActive(g)
	}
}

// withholdsCampaign reports whether a message is dropped because of stopLeading.
func (s *Stepper) withholdsCampaign(m *pb.Message) bool {
	return s.onlyFollows && (m.GetType() == pb.MsgPreVote || m.GetType() == pb.MsgVote)
}

// reportDivergences passes the new divergences to Options.Diverged.
func (s *Stepper) reportDivergences() error {
	if len(s.unreported) == 0 {
		return nil
	}

	found := s.unreported
	s.unreported = nil
	return s.o.Diverged(found)
}

// failOnDivergence is the default of Options.Diverged.
func failOnDivergence(found []Divergence) error {
	return fmt.Errorf("group %d: the log of node %s lacks entries that are committed here", found[0].Group, found[0].Leader)
}
