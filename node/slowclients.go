package node

import (
	"context"
	"time"

	"tidal/node/unstable/sleep"
)

// While the port is shut for a restart in place, all clients of the node wait. So a restart waits
// for its slow clients before that, in two steps, and hardly at all afterwards:
//
//  1. Before the hand-over it waits for the transfers that are under way. The node still serves as
//     usual.
//  2. Just before it shuts the port, it waits for a moment without a slow transfer. A client that
//     sends one large request after another has begun the next one by then.
//  3. With the port shut, it waits beyond shutGrace only for requests that the cluster is working on,
//     or if the node or a connecting client is overloaded.
const (
	// transferLimit bounds steps 1 and 2 together. It is enough to transfer the largest value at 40
	// KB a second. It also leaves time for the restart itself, for which a roll waits one minute in
	// all before it pauses.
	transferLimit = 40 * time.Second
	// slowAfter is the duration after which a transfer or a handshake counts as slow. The restart cannot
	// wait for a moment without any, because a busy node always has some that have just begun.
	slowAfter = 250 * time.Millisecond
	// tailTime is a pause that lets the last bytes of a slow response leave the kernel's buffers.
	tailTime = 2 * time.Second
	// shutGrace is the time for which the node waits for slow clients after it has shut the port. A
	// client can delay the restart by at most shutGrace plus answerGrace.
	shutGrace = 750 * time.Millisecond
	// answerGrace is the time for writing an answer that the cluster has just given.
	answerGrace = 100 * time.Millisecond
	// starvedAfter is the delay of a poll from which the node counts as short of processor time.
	starvedAfter = 50 * time.Millisecond
)

// awaitRunningTransfers waits, at most until the deadline, for the uploads and downloads that are
// already under way. This is step 1 above.
func (n *node) awaitRunningTransfers(ctx context.Context, deadline time.Time) {
	begun := time.Now()
	haveEnded := func(time.Duration) bool { return n.server.MovingTransfers(begun) == 0 }
	n.await(ctx, slowAfter, haveEnded)
	slow := n.server.MovingTransfers(begun)
	if slow == 0 {
		return
	}
	n.log.InfoContext(ctx, "the restart waits for slow transfers, and the node keeps serving", "transfers", slow, "limit", transferLimit)
	n.await(ctx, time.Until(deadline), haveEnded)
	if cut := n.cutStalledTransfers(ctx); cut < slow {
		sleep.For(ctx, min(tailTime, time.Until(deadline)))
	}
}

// awaitPauseInTransfers waits for a moment in which no slow transfer is under way. This is step 2
// above. An overloaded node does not wait, because all its transfers are slow.
func (n *node) awaitPauseInTransfers(ctx context.Context, deadline time.Time) {
	begun := time.Now()
	n.await(ctx, time.Until(deadline), func(time.Duration) bool {
		// Also wait for every transfer that began before this step, however young, because it may
		// yet turn out to be slow.
		begunBefore := later(begun, time.Now().Add(-slowAfter))
		return n.isOverloaded() || n.server.MovingTransfers(begunBefore) == 0
	})
	n.cutStalledTransfers(ctx)
}

// cutStalledTransfers cuts off the transfers whose clients have stopped sending or reading, and
// returns their number. An overloaded node cuts none, because it may have stalled them itself: it
// leaves large bodies unread until it has room.
func (n *node) cutStalledTransfers(ctx context.Context) int {
	if n.isOverloaded() {
		return 0
	}
	addresses := n.server.CutStalledTransfers()
	if len(addresses) > 0 {
		n.log.WarnContext(ctx, "the node has cut transfers whose clients had stopped sending or reading",
			"transfers", len(addresses), "first_address", addresses[0])
	}
	return len(addresses)
}

// awaitLastRequests waits for the remaining requests after the port is shut. This is step 3 above.
// It reports whether all requests that are still open wait only for their clients, and not for the
// cluster.
func (n *node) awaitLastRequests(ctx context.Context) (onlyClientsAreSlow bool) {
	wasOverloaded := false
	var lastWork time.Time
	lastPoll := n.restart.portShutAt
	n.await(ctx, endTimeout-lastAnswers, func(silence time.Duration) bool {
		// If other programs take the machine's processors, requests wait unread in their sockets,
		// where no queue of this node shows them. Their clients are not to blame.
		isStarved := time.Since(lastPoll) >= connectionPoll+starvedAfter
		lastPoll = time.Now()
		// The drain has made all clients reconnect, and the handshakes can overload a client's machine.
		// Each of them has a request behind it, which fails if the node closes the connection.
		clientIsOverloaded := n.server.HasSlowHandshake(slowAfter)
		wasOverloaded = wasOverloaded || isStarved || clientIsOverloaded || n.isOverloaded()
		onlyClientsAreSlow = !wasOverloaded && !n.router.HasRequests()
		if !onlyClientsAreSlow {
			lastWork = time.Now()
		}
		graceIsOver := time.Since(n.restart.portShutAt) >= shutGrace && time.Since(lastWork) >= answerGrace
		return graceIsOver || n.server.Quiet(silence)
	})
	return onlyClientsAreSlow
}

// isOverloaded reports whether requests or handshakes queue up in this node.
func (n *node) isOverloaded() bool { return n.router.Congested() || n.server.HandshakesQueue() }
