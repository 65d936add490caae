package rafthost

import "tidal/node/kit/defects"

// peerState is the liveness of another node.
type peerState struct {
	start uint64 // the node's start counter; 0: never connected
	alive bool
}

// peerLiveness records the failure detector's reports. A node that has never connected is
// neither up nor down.
type peerLiveness struct {
	nodes map[string]peerState
	down  int // number of nodes for which isDown is true
}

func (p *peerLiveness) isUp(node string) bool { return p.nodes[node].alive }

func (p *peerLiveness) isDown(node string) bool {
	n := p.nodes[node]
	return n.start != 0 && !n.alive
}

// isStale reports whether a start of a node is superseded or considered down.
func (p *peerLiveness) isStale(node string, start uint64) bool {
	n := p.nodes[node]
	return n.start != 0 && (start < n.start || (start == n.start && !n.alive))
}

// markUp records that a start of a node is up. It ignores outdated and repeated reports.
func (p *peerLiveness) markUp(node string, start uint64) (changed, restarted bool) {
	was := p.nodes[node]
	if start < was.start || (start == was.start && was.alive) {
		return false, false
	}
	if p.isDown(node) {
		p.down--
	}
	p.nodes[node] = peerState{start: start, alive: true}
	return true, was.start != 0 && start > was.start
}

// markDown records that a node is down, and reports whether it was up.
func (p *peerLiveness) markDown(node string) bool {
	was := p.nodes[node]
	if was.start == 0 || !was.alive {
		return false
	}
	p.down++
	p.nodes[node] = peerState{start: was.start}
	return true
}

// forget resets a node to never connected.
func (p *peerLiveness) forget(node string) {
	if p.isDown(node) {
		p.down--
	}
	delete(p.nodes, node)
}

// Unreachable reports that messages to a node may have been lost. Leaders stop pipelining appends to it
// until it responds.
func (s *Stepper) Unreachable(node string) {
	for _, g := range s.list {
		if !g.state.Leads {
			continue
		}
		for id, n := range g.nodes {
			if n == node {
				g.rn.ReportUnreachable(id)
				s.wake(g)
			}
		}
	}
}

// Alive reports that a node is up, with its start counter. A higher counter means that the node was down,
// however briefly: its followers forget it and campaign.
func (s *Stepper) Alive(node string, start uint64) {
	changed, restarted := s.peers.markUp(node, start)
	if !changed || (restarted && defects.On(s.o.Defect == IncarnationNoDeath)) {
		return
	}
	s.forEachShared(node, func(g *group, id uint64) {
		if restarted {
			delete(g.quiescedPeers, id)
		}
		s.wake(g)
		s.markDirty(g)
		if restarted {
			s.suspect(g, id)
		}
	})
}

// Dead reports that a node is down or stalled. The groups shared with it wake: those that it led elect a
// new leader, and those led here may have lost their quorum.
func (s *Stepper) Dead(node string) {
	if !s.peers.markDown(node) {
		return
	}
	s.forEachShared(node, func(g *group, id uint64) {
		delete(g.quiescedPeers, id)
		s.wake(g)
		if g.state.Leads {
			g.markSilent(id)
		}
		s.suspect(g, id)
	})
}

// Replaced reports that a node's disk was replaced. The old incarnation is down, and the start counter
// begins again.
func (s *Stepper) Replaced(node string) {
	s.Dead(node)
	s.peers.forget(node)
}

// PeerConnected reports a new connection to a node. Messages on the previous connection may be lost, so every
// group led here, even a quiesced one, probes its replica on that node.
func (s *Stepper) PeerConnected(node string) {
	if defects.On(s.o.Defect == NoWordToReturning) {
		return
	}
	s.forEachShared(node, func(g *group, id uint64) {
		if !g.state.Leads {
			return
		}
		s.wake(g)
		s.repeatTruncation(g, id)
		g.rn.ReportUnreachable(id) // enter StateProbe
		g.stepHeartbeatResp(id)    // send the probe now
		s.markDirty(g)
	})
}

// forEachShared calls f for each group that has a replica on node, with that replica's id.
func (s *Stepper) forEachShared(node string, f func(g *group, id uint64)) {
	for _, g := range s.list {
		for id, n := range g.nodes {
			if n == node && id != g.state.Replica {
				f(g, id)
			}
		}
	}
}
