package rafthost

import (
	"maps"
	"slices"

	"go.etcd.io/raft/v3"
	pb "go.etcd.io/raft/v3/raftpb"
	"go.etcd.io/raft/v3/tracker"

	"tidal/node/kit/defects"
)

// quiesceState is a replica's quiescence state. A quiesced replica is not ticked and sends no heartbeats.
// The leader of an idle group asks its followers to quiesce, and quiesces after all live ones have
// acknowledged.
type quiesceState struct {
	// Invariant: a group is awake if it has no leader, since it is not ticked otherwise and would never elect
	// one, or if neverQuiesce is set.
	awake bool // the replica is not quiesced
	// Invariant: awake implies listed, and a group is in tickList.groups, once, exactly if it is listed.
	listed    bool
	idleTicks int // ticks since the last activity other than heartbeats
	// quiescedPeers holds, on a leader, the followers that acknowledged the request to quiesce. Waking clears it.
	quiescedPeers map[uint64]bool
	// quiesceRequest is, on a follower, the leader's request that the next pass answers, or nil.
	quiesceRequest *pb.Message
}

// tickList holds the awake groups, so that a tick costs nothing for quiesced ones.
type tickList struct {
	groups      []*group // the awake groups, and those that quiesced since the last sweep
	awake       int      // Invariant: the number of groups whose field awake is set
	quiescences int      // times that a group has quiesced
}

// add marks a quiesced group as awake.
func (l *tickList) add(g *group) {
	g.awake = true
	g.idleTicks = 0
	l.awake++
	if !g.listed {
		g.listed = true
		l.groups = append(l.groups, g)
	}
}

// quiesce stops the ticks of a group, if it is awake.
func (l *tickList) quiesce(g *group) {
	if g.awake {
		g.awake = false
		l.awake--
		l.quiescences++
	}
}

// remove drops a deleted group.
func (l *tickList) remove(g *group) {
	if g.awake {
		l.awake--
	}
	l.groups = slices.DeleteFunc(l.groups, func(o *group) bool { return o == g })
}

// sweep drops the quiesced groups, and returns a copy of the rest.
func (l *tickList) sweep() []*group {
	l.groups = slices.DeleteFunc(l.groups, func(g *group) bool {
		g.listed = g.awake
		return !g.awake
	})
	return slices.Clone(l.groups)
}

// markActive records activity in a group, wakes it and schedules it for the next pass.
func (s *Stepper) markActive(g *group) {
	g.idleTicks = 0
	s.wake(g)
	s.markDirty(g)
}

// markDirty schedules a group for the next pass without waking it.
func (s *Stepper) markDirty(g *group) {
	if !g.dirty {
		g.dirty = true
		s.dirty = append(s.dirty, g)
		s.listLog(g)
	}
}

// wake resumes the ticks of a quiesced group. A leader counts its live quiesced followers as active, or
// check-quorum could depose it before they respond.
func (s *Stepper) wake(g *group) {
	if g.awake {
		return
	}
	s.ticking.add(g)
	if g.state.Leads {
		for _, id := range slices.Sorted(maps.Keys(g.quiescedPeers)) {
			if s.peers.isUp(g.nodes[id]) {
				g.stepHeartbeatResp(id)
			}
		}
	}
	clear(g.quiescedPeers)
	s.markDirty(g)
}

// Awake returns the number of groups that are not quiesced.
func (s *Stepper) Awake() int { return s.ticking.awake }

// Quiescences returns the number of times that a group has quiesced.
func (s *Stepper) Quiescences() int { return s.ticking.quiescences }

// Tick advances the clock of every awake group.
func (s *Stepper) Tick() {
	s.ticks++
	for _, g := range s.ticking.sweep() {
		g.idleTicks++
		g.ticked = true
		g.rn.Tick()
		g.checkTransfer()
		s.resendTimeoutNow(g)
		s.tickLeaderless(g)
		s.markDirty(g)
	}
	s.truncateLogs()
}

// setActive corrects Peer.Active, which raft clears every election timeout until the follower's next
// response. A quiesced follower is active while its node is up.
func (s *Stepper) setActive(g *group, peers []Peer) {
	for i := range peers {
		p := &peers[i]
		if !g.awake {
			p.Active = g.quiescedPeers[p.Replica] && s.peers.isUp(p.Node)
			continue
		}
		at, known := g.lastResponse[p.Replica]
		p.Active = p.Active || (known && s.ticks-at <= s.o.ElectionTicks)
	}
}

// isIdle reports whether a group has no pending work and has committed and applied its whole log. A group
// with learners, in a joint configuration or exempt from quiescing is never idle.
func (s *Stepper) isIdle(g *group, rd *raft.Ready) bool {
	switch {
	case g.neverQuiesce || s.o.NeverQuiesce || g.transfer != nil:
		return false
	case len(rd.Entries)+len(rd.CommittedEntries) > 0:
		return false
	case len(g.queued)+len(g.newReads)+len(g.reads)+len(g.appended)+len(g.unasked)+len(g.questions) > 0:
		return false
	}
	a := g.log.Applied()
	if len(a.Conf.GetVotersOutgoing())+len(a.Conf.GetLearners())+len(a.Conf.GetLearnersNext()) > 0 {
		return false
	}
	last, _ := g.log.LastIndex() // never fails
	return a.Index == last && g.rn.BasicStatus().GetCommit() == last
}

// mayQuiesce reports whether a leader may ask its followers to quiesce: the group has been idle for an
// election timeout, and the live voters are a quorum and have the whole log. allQuiesced is true once they
// have all acknowledged.
func (s *Stepper) mayQuiesce(g *group, rd *raft.Ready) (may, allQuiesced bool) {
	a := g.log.Applied()
	if !g.state.Owns || g.idleTicks < s.o.ElectionTicks || rd.SoftState != nil || !s.isIdle(g, rd) || !g.settled(a.Conf, a.Index) {
		return false, false
	}
	last, _ := g.log.LastIndex()
	may = true
	allQuiesced = true
	voters := 1
	alive := 1
	g.rn.WithProgress(func(id uint64, _ raft.ProgressType, pr tracker.Progress) {
		if id == g.state.Replica {
			return
		}
		voters++
		if s.peers.isDown(g.nodes[id]) {
			return // a voter that is down does not keep the group awake
		}
		alive++
		may = may && pr.State == tracker.StateReplicate && pr.Match == last
		allQuiesced = allQuiesced && g.quiescedPeers[id]
	})
	return may && 2*alive > voters, allQuiesced
}

// answerQuiesceRequest quiesces a follower and acknowledges the request, if its log ends at the leader's
// last index. Otherwise the follower stays awake.
func (s *Stepper) answerQuiesceRequest(g *group, rd *raft.Ready) {
	m := g.quiesceRequest
	g.quiesceRequest = nil
	last, _ := g.log.LastIndex()
	switch {
	case !g.follows(m) || m.GetCommit() != last:
		return
	case !s.isIdle(g, rd) || !s.peers.isUp(g.nodes[m.GetFrom()]):
		return
	}
	s.ticking.quiesce(g)
	g.ticked = false
	s.sendHeartbeatResp(g, true)
}

// follows reports whether a message comes from the replica's current leader and term.
func (g *group) follows(m *pb.Message) bool {
	return !g.state.Leads && g.state.Lead == m.GetFrom() && g.state.Term == m.GetTerm()
}

// quiescesLeaderless implements the defect QuietWithoutLeader.
func (s *Stepper) quiescesLeaderless(g *group, rd *raft.Ready) bool {
	return defects.On(s.o.Defect == QuietWithoutLeader) && g.ticked && g.state.Lead == raft.None && s.isIdle(g, rd)
}
