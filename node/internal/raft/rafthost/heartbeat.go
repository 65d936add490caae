package rafthost

import (
	"go.etcd.io/raft/v3"
	pb "go.etcd.io/raft/v3/raftpb"
	"go.etcd.io/raft/v3/tracker"

	"tidal/node/internal/disk/store"
	"tidal/node/internal/format/raftwire"
	"tidal/node/kit/defects"
)

// heartbeatState is a replica's state for coalesced heartbeats. Once a tick, a node sends each peer one
// batch with a raftwire.GroupHeartbeat for every awake group that they share, in place of raft's own heartbeats and
// responses. The first three fields are reset by each pass.
type heartbeatState struct {
	ticked       bool // the group was ticked since the last pass
	quiescing    bool // leader: this pass's heartbeats ask the followers to quiesce
	dropResponse bool // follower: raft's response to a coalesced heartbeat is dropped
	// lastResponse holds, on a leader, the tick of each follower's latest message.
	lastResponse map[uint64]int
	// silent holds, on a leader, the followers whose node went down and that have not responded since. It
	// is empty at the start of a leadership.
	silent map[uint64]bool
	// mayProbe holds the followers that may be sent one empty append to detect lost entries. A heartbeat
	// response adds a follower, and the probe removes it.
	mayProbe map[uint64]bool
	// frontierTerm is the term of the latest heartbeat that carried a frontier.
	frontierTerm uint64
	// firstFrontier is the first frontier received, or 0. A new replica is whole once it has applied that index.
	firstFrontier uint64
}

// handleCoalesced handles a coalesced heartbeat or heartbeat response.
func (s *Stepper) handleCoalesced(g *group, m raftwire.RaftMessage) {
	if m.GetType() == pb.MsgHeartbeat {
		s.handleHeartbeat(g, m)
	} else {
		s.handleHeartbeatResp(g, m)
	}
}

// handleHeartbeat handles a leader's coalesced heartbeat, which may include a request to quiesce.
func (s *Stepper) handleHeartbeat(g *group, m raftwire.RaftMessage) {
	if f := m.GroupHeartbeat.Frontier; f > 0 {
		g.gauge.Frontier.Store(max(f, g.gauge.Frontier.Load()))
		g.frontierTerm = m.GetTerm()
		if g.firstFrontier == 0 {
			g.firstFrontier = f // the replica of a busy group would never reach the latest one
		}
		g.updateCurrent()
	}
	if m.GroupHeartbeat.Rest {
		g.quiesceRequest = m.Message
		if last, _ := g.log.LastIndex(); !g.awake && g.follows(m.Message) && m.GetCommit() == last {
			s.markDirty(g) // already quiesced: the leader missed the acknowledgement, so repeat it
			return
		}
	}
	s.wake(g)
	g.dropResponse = true
	_ = g.rn.Step(m.Message) // Step fails only for responses
	s.markDirty(g)
}

// updateCurrent recomputes Gauge.Current.
func (g *group) updateCurrent() {
	s := &g.state
	g.gauge.Current.Store(s.Owns || (!s.Leads && s.Lead != raft.None && g.frontierTerm == s.Term))
}

// markWhole records in b that a new replica is whole, once it owns the group or has applied its first frontier.
func (g *group) markWhole(b *store.Batch) {
	if !g.log.Whole() && (g.state.Owns || (g.firstFrontier > 0 && g.log.Applied().Index >= g.firstFrontier)) {
		g.log.MakeWhole(b)
		g.gauge.Whole.Store(true)
	}
}

// handleHeartbeatResp handles a follower's coalesced response, which confirms this replica's leadership of
// the term.
func (s *Stepper) handleHeartbeatResp(g *group, m raftwire.RaftMessage) {
	if !g.state.Leads || g.state.Term != m.GetTerm() {
		return
	}
	from := m.GetFrom()
	last, _ := g.log.LastIndex()
	if m.GroupHeartbeat.Rest && m.GetCommit() == last {
		if !g.awake {
			return
		}
		if g.quiescedPeers == nil {
			g.quiescedPeers = map[uint64]bool{}
		}
		g.quiescedPeers[from] = true
	} else {
		delete(g.quiescedPeers, from)
		s.wake(g)
	}
	s.recordResponse(g, m.Message)
	g.stepHeartbeatResp(from)
	s.markDirty(g)
}

// recordResponse records, on a leader, a follower's message of the current term.
func (s *Stepper) recordResponse(g *group, m *pb.Message) {
	if !g.state.Leads || m.GetTerm() != g.state.Term {
		return
	}
	if g.lastResponse == nil {
		g.lastResponse = map[uint64]int{}
	}
	g.lastResponse[m.GetFrom()] = s.ticks
	if g.silent[m.GetFrom()] && !s.peers.isDown(g.nodes[m.GetFrom()]) {
		delete(g.silent, m.GetFrom())
		s.markDirty(g)
	}
}

// stepHeartbeatResp passes a follower's heartbeat response to raft. If the follower has unacknowledged
// entries, raft then probes it: see coalesce.
func (g *group) stepHeartbeatResp(from uint64) {
	if g.mayProbe == nil {
		g.mayProbe = map[uint64]bool{}
	}
	g.mayProbe[from] = true
	_ = g.rn.Step(&pb.Message{ // fails only for removed replicas
		Type: pb.MsgHeartbeatResp.Enum(), From: &from, To: &g.state.Replica, Term: &g.state.Term,
	})
}

// coalesce reports whether coalesced heartbeats replace a raft message, and queues the replacement of a
// heartbeat. They replace heartbeats to a follower in StateReplicate, the responses, and appends that
// carry only the commit index.
func (s *Stepper) coalesce(g *group, m *pb.Message) bool {
	switch m.GetType() { //nolint:exhaustive // the others are always sent
	case pb.MsgHeartbeat:
		if len(m.GetContext()) > 0 || !g.ticked {
			return false
		}
		s.sendHeartbeat(g, m)
		// A lagging follower also gets raft's heartbeat: the immediate response triggers a probe.
		return g.progressOf(m.GetTo()).State == tracker.StateReplicate || defects.On(s.o.Defect == CommitNotCapped)
	case pb.MsgHeartbeatResp:
		return len(m.GetContext()) == 0 && g.dropResponse
	case pb.MsgApp:
		to := m.GetTo()
		g.noteAppend(to)
		if len(m.GetEntries()) > 0 || g.neverQuiesce {
			return false
		}
		pr := g.progressOf(to)
		if pr.State != tracker.StateReplicate {
			return false
		}
		// An empty append after the follower's match index also detects lost entries. Raft sends one for
		// every response of a lagging follower; one a tick is enough.
		probe := m.GetIndex() > pr.Match && g.mayProbe[to]
		if probe {
			delete(g.mayProbe, to)
		} else {
			s.withholdCommit(g, to)
		}
		return !probe
	}
	return false
}

func (g *group) progressOf(id uint64) (p tracker.Progress) {
	g.rn.WithProgress(func(of uint64, _ raft.ProgressType, pr tracker.Progress) {
		if of == id {
			p = pr
		}
	})
	return p
}

// sendHeartbeat queues a raft heartbeat in coalesced form, with the frontier and any request to quiesce.
func (s *Stepper) sendHeartbeat(g *group, m *pb.Message) {
	// A lagging follower must not be asked: its log may end exactly at the capped commit index.
	w := raftwire.GroupHeartbeat{Rest: g.quiescing && g.progressOf(m.GetTo()).State == tracker.StateReplicate}
	if g.state.Owns {
		w.Frontier = g.rn.BasicStatus().GetCommit()
	}
	if defects.On(s.o.Defect == CommitNotCapped) {
		commit := g.rn.BasicStatus().GetCommit()
		m.Commit = &commit
	}
	s.sendCoalesced(g, m, w)
}

// sendHeartbeatResp queues a follower's coalesced response. A quiesced follower includes its last index.
func (s *Stepper) sendHeartbeatResp(g *group, quiesced bool) {
	m := &pb.Message{Type: pb.MsgHeartbeatResp.Enum(), From: &g.state.Replica, To: &g.state.Lead, Term: &g.state.Term}
	if quiesced {
		last, _ := g.log.LastIndex()
		m.Commit = &last
	}
	s.sendCoalesced(g, m, raftwire.GroupHeartbeat{Rest: quiesced})
}

func (s *Stepper) sendCoalesced(g *group, m *pb.Message, w raftwire.GroupHeartbeat) {
	s.out.add(g, m.GetTo(), s.pass, func(b []byte) []byte { return raftwire.AppendGroupHeartbeat(b, g.id, m, w) })
}

// finishHeartbeats ends a group's heartbeat work in a pass: the replica quiesces if it may, and a ticked
// follower responds to its leader. allQuiesced is the result of mayQuiesce.
func (s *Stepper) finishHeartbeats(g *group, rd *raft.Ready, allQuiesced bool) {
	if g.quiesceRequest != nil {
		s.answerQuiesceRequest(g, rd)
	}
	switch {
	case (g.quiescing && allQuiesced) || s.quiescesLeaderless(g, rd):
		s.ticking.quiesce(g)
	case g.ticked && !g.state.Leads && g.state.Lead != raft.None:
		s.sendHeartbeatResp(g, false)
	}
	g.ticked = false
	g.dropResponse = false
	g.quiescing = false
}
