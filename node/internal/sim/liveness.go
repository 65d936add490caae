package sim

import "time"

const (
	suspectAfter = 6 * tick  // silence after which a peer is considered down
	stallAfter   = 10 * tick // pause of the loop after which a node reports a stall
	maxCheckGap  = 3 * tick  // a longer gap between two checks means that the checking node was late
)

// peerState is one node's view of another's liveness.
type peerState struct {
	incarnation int           // the peer's start counter
	silent      time.Duration // time since its last message
	dead        bool          // it was reported to the Stepper as down
	refused     bool          // its port refused a connection: this incarnation has ended
}

// sendHeartbeats sends a node heartbeat to all peers. It works while the loop is stalled, and reports the stall.
func (n *node) sendHeartbeats() {
	incarnation, stalled := n.incarnation, n.w.now < n.haltEnd && n.w.now-n.haltStart > stallAfter
	for _, x := range n.w.nodes {
		if x != n {
			n.w.deliver(n, x, func() { x.receiveHeartbeat(n.name, incarnation, stalled) })
		}
	}
}

// checkPeers reports silent peers as down. An interval in which this node was late itself does not count.
func (n *node) checkPeers() {
	elapsed := n.w.now - n.lastCheck
	n.lastCheck = n.w.now
	for _, x := range n.w.nodes {
		p, known := n.peers[x.name]
		if !known || p.dead || elapsed > maxCheckGap {
			continue
		}
		p.silent += elapsed
		if p.silent > suspectAfter {
			p.dead = true
			n.stepper.Dead(x.name)
		}
		n.peers[x.name] = p
	}
}

// receiveHeartbeat handles a node heartbeat. The first of an incarnation arrives on a new connection, and
// so may the first after a silence.
func (n *node) receiveHeartbeat(from string, incarnation int, stalled bool) {
	if n.stepper == nil || n.disk.image() != nil {
		return
	}
	if n.deferIfHalted(func() { n.receiveHeartbeat(from, incarnation, stalled) }) {
		return
	}
	was, known := n.peers[from]
	if known && (incarnation < was.incarnation || (incarnation == was.incarnation && was.refused)) {
		return
	}
	fresh := !known || incarnation > was.incarnation
	n.peers[from] = peerState{incarnation: incarnation, dead: stalled}
	if fresh || !stalled {
		n.stepper.Alive(from, uint64(incarnation))
	}
	if fresh || (was.dead && !stalled && n.w.chance(0.5)) {
		n.stepper.PeerConnected(from)
	}
	if stalled {
		n.stepper.Dead(from)
	}
	n.wake()
}

// connectionRefused reports a peer as down because its process has exited.
func (n *node) connectionRefused(peer string, incarnation int) {
	if n.stepper == nil || n.disk.image() != nil {
		return
	}
	if n.deferIfHalted(func() { n.connectionRefused(peer, incarnation) }) {
		return
	}
	if p := n.peers[peer]; p.incarnation == incarnation {
		p.dead, p.refused = true, true
		n.peers[peer] = p
		n.stepper.Dead(peer)
		n.wake()
	}
}

// halt pauses a node for a while. It either freezes the process or stalls only the loop, as a hanging disk
// would; a stalled node still sends heartbeats.
func (w *world) halt(n *node) {
	if n.stepper == nil || w.now < n.haltEnd {
		return
	}
	n.haltStart, n.haltEnd, n.frozen = w.now, w.now+w.between(10*time.Millisecond, 800*time.Millisecond), w.chance(0.5)
	w.trace("halt %s until %s, frozen %v", n.name, n.haltEnd, n.frozen)
}

// deferIfHalted schedules f for the end of the node's halt, and reports whether the node is halted.
func (n *node) deferIfHalted(f func()) bool {
	wait := n.haltEnd - n.w.now
	if wait <= 0 {
		return false
	}
	incarnation := n.incarnation
	n.w.after(wait, func() {
		if n.alive(incarnation) {
			f()
		}
	})
	return true
}
