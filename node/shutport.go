package node

import (
	"context"
	"errors"
	"fmt"
	"os"
	"time"

	"tidal/node/kit/sleep"
)

// The waits of a node that accepts no more connections. Their rules stand with transferLimit, below.
const (
	// shutGrace is the time in which clients must close their connections, once the node has asked
	// all of them and the last transfer has ended.
	shutGrace = 750 * time.Millisecond
	// answerGrace is the time for writing an answer that the cluster has just given.
	answerGrace = 100 * time.Millisecond
	// starvedAfter is the delay of a poll from which the node counts as short of processor time.
	starvedAfter = 50 * time.Millisecond
)

// shutPort stops accepting for a restart in place, and waits for the open connections to end.
// connectionsAreKept says that the node has not asked its clients to leave yet.
func (n *node) shutPort(waits context.Context, port *os.File, connectionsAreKept bool) {
	if err := n.listener.StopAccepting(); err != nil {
		n.restart.failed = errors.Join(fmt.Errorf("%w: %w", ErrPort, err), port.Close())
		return
	}
	n.restart.port = port
	n.restart.portShutAt = time.Now()
	n.awaitAcceptedClients(waits)

	if connectionsAreKept {
		n.server.Draining()
	}
	n.server.DrainEtcdClients()
	n.restart.graceBeganAt = time.Now()
	n.restart.onlyClientsAreSlow = n.awaitLastRequests(waits)
	n.log.InfoContext(waits, "connections ended", "left", n.server.Connections(), "duration", time.Since(n.restart.portShutAt))
}

// awaitAcceptedClients waits with the port shut for the first requests of new connections, and for
// slow transfers. It sends the clients of those transfers away, so that they begin no further ones.
// All other clients stay connected and are served meanwhile.
func (n *node) awaitAcceptedClients(ctx context.Context) {
	firstRequestsEndedAt := n.restart.portShutAt
	wasExpectingRequest := false

	n.await(ctx, transferLimit, func(time.Duration) bool {
		slowIfBegunBefore := time.Now().Add(-slowAfter)
		n.server.SendAwayClientsOfTransfers(slowIfBegunBefore)

		if wasExpectingRequest {
			firstRequestsEndedAt = time.Now()
		}
		wasExpectingRequest = n.server.ExpectsFirstRequest()

		// A first request may be a slow transfer too, so its transfer counts however young it is.
		moving := n.movingTransfers(later(firstRequestsEndedAt, slowIfBegunBefore))
		return moving == 0 && !wasExpectingRequest
	})
	n.cutStalledTransfers(ctx)
}

// awaitLastRequests waits for the remaining requests, after the node has asked all clients to leave.
// It reports whether all requests that are still open wait only for their clients, and not for the
// cluster.
func (n *node) awaitLastRequests(ctx context.Context) (onlyClientsAreSlow bool) {
	wasOverloaded := false
	var lastWork time.Time
	lastPoll := n.restart.graceBeganAt

	n.await(ctx, transferLimit+endTimeout, func(silence time.Duration) bool {
		// If other programs take the machine's processors, requests wait unread in their sockets,
		// where no queue of this node shows them. Their clients are not to blame.
		isStarved := time.Since(lastPoll) >= connectionPoll+starvedAfter
		lastPoll = time.Now()
		wasOverloaded = wasOverloaded || isStarved || n.isOverloaded()
		onlyClientsAreSlow = !wasOverloaded && !n.router.HasRequests()
		if !onlyClientsAreSlow {
			lastWork = time.Now()
		}

		// A client may have begun a transfer before it learned that it must leave.
		mayStillTransfer := time.Since(n.restart.portShutAt) < transferLimit
		if mayStillTransfer && n.hasUnfinishedTransfers() {
			n.restart.graceBeganAt = time.Now()
			return false
		}

		waited := time.Since(n.restart.graceBeganAt)
		graceIsOver := waited >= shutGrace && time.Since(lastWork) >= answerGrace
		timeIsUp := waited >= endTimeout-lastAnswers
		return graceIsOver || timeIsUp || n.server.Quiet(silence)
	})
	n.cutStalledTransfers(ctx)
	return onlyClientsAreSlow
}

// hasUnfinishedTransfers reports whether a transfer advances, or its last bytes may be on their way.
func (n *node) hasUnfinishedTransfers() bool {
	return n.movingTransfers(time.Now()) > 0 || n.server.HasDownloadTails()
}

// closePortForStop refuses further connections, and waits for the first requests and the transfers
// of those that the node has accepted. net/http would drop a first request that arrives during its
// own shutdown.
func (n *node) closePortForStop(ctx context.Context) {
	if err := n.listener.Refuse(); err != nil {
		n.log.WarnContext(ctx, "close the port", "error", err)
	}
	n.await(ctx, drainBudget, func(time.Duration) bool {
		return !n.hasUnfinishedTransfers() && !n.server.ExpectsFirstRequest()
	})
}

// reopenPort undoes shutPort for a node that must stop instead of restarting. No later incarnation
// would serve the connections that wait in the backlog.
func (n *node) reopenPort(ctx context.Context) {
	n.restart.port = nil
	n.restart.portShutAt = time.Time{}
	n.restart.onlyClientsAreSlow = false
	if err := n.listener.Resume(); err != nil {
		n.log.WarnContext(ctx, "the connections in the backlog are lost", "error", err)
	}
}

// A restart in place follows three rules for slow clients, in this order:
//
//  1. It cuts no transfer that advances, for up to transferLimit.
//  2. It lets a new connection send its first request.
//  3. It keeps the port shut as briefly as that allows, because new connections wait meanwhile.
//
// So it first waits with its port open. It waits for the transfers that are
// under way at the order, and after the hand-over it looks for a moment without any.
//
// Transfers that overlap never leave such a moment. The node cannot turn a new one away either,
// because TLS hides it until the connection is accepted. The node therefore shuts the port while they
// run. It then closes only the connections that carry transfers, so
// that its other clients, such as the holder of a lease, are served until the last transfer has ended.
const (
	// transferLimit is the time for which a restart waits for one transfer, from the order or from
	// the transfer's beginning if that is later. It is enough for the largest value at 40 KB a second.
	transferLimit = 40 * time.Second
	// pauseLimit is the time for which a restart looks for a moment without a transfer.
	pauseLimit = 5 * time.Second
	// slowAfter is the duration after which a transfer counts as slow. A busy node always has
	// transfers that have just begun, and nearly all of those end within milliseconds.
	slowAfter = 250 * time.Millisecond
	// tailTime is a pause that lets the last bytes of a slow response leave the kernel's buffers.
	tailTime = 2 * time.Second
)

// awaitTransfersBeforeHandOver waits for the transfers that are under way at the order, while the
// node serves as usual. It reports whether further slow transfers have begun before those ended.
func (n *node) awaitTransfersBeforeHandOver(ctx context.Context) (transfersOverlap bool) {
	slow := n.countSlowTransfers(ctx)
	if slow == 0 {
		return false
	}

	n.log.InfoContext(ctx, "the restart waits for slow transfers, and the node keeps serving", "transfers", slow, "limit", transferLimit)
	n.server.CloseAfterTransfers(true)
	n.awaitTransfersBegunBefore(ctx, time.Now().Add(-slowAfter), transferLimit)
	transfersOverlap = n.movingTransfers(time.Now().Add(-slowAfter)) > 0

	cut := n.cutStalledTransfers(ctx)
	if cut < slow && !transfersOverlap {
		sleep.For(ctx, tailTime)
	}
	return transfersOverlap
}

// awaitTransfersBeforeShutting waits for the slow transfers that have begun since the order. For
// example, a client that sends one large request after another has begun its next one by now. An
// overloaded node does not wait, because all its transfers are slow.
func (n *node) awaitTransfersBeforeShutting(ctx context.Context) {
	if n.isOverloaded() || n.countSlowTransfers(ctx) == 0 {
		return
	}
	n.awaitTransfersBegunBefore(ctx, time.Now().Add(-slowAfter), transferLimit)
	n.awaitPauseInTransfers(ctx)
}

// awaitPauseInTransfers waits for a moment without any transfer, for at most pauseLimit. The node
// has slow clients, so even a transfer that has just begun is likely to take long.
func (n *node) awaitPauseInTransfers(ctx context.Context) {
	n.await(ctx, pauseLimit, func(time.Duration) bool { return n.movingTransfers(time.Now()) == 0 })
	n.cutStalledTransfers(ctx)
}

// countSlowTransfers returns the number of the present transfers that do not end within slowAfter.
func (n *node) countSlowTransfers(ctx context.Context) int {
	now := time.Now()
	n.awaitTransfersBegunBefore(ctx, now, slowAfter)
	return n.movingTransfers(now)
}

// awaitTransfersBegunBefore waits until the transfers that began before a moment have ended or
// stalled, for at most limit.
func (n *node) awaitTransfersBegunBefore(ctx context.Context, moment time.Time, limit time.Duration) {
	n.await(ctx, limit, func(time.Duration) bool { return n.movingTransfers(moment) == 0 })
}

// movingTransfers counts the transfers that began before a moment, still advance, and have not used
// up their transferLimit.
func (n *node) movingTransfers(begunBefore time.Time) int {
	var begunAfter time.Time
	isRestarting := !n.restart.beganAt.IsZero()
	if isRestarting && time.Since(n.restart.beganAt) >= transferLimit {
		begunAfter = time.Now().Add(-transferLimit)
	}
	return n.server.MovingTransfers(begunAfter, begunBefore)
}

// cutStalledTransfers cuts off the transfers whose clients have stopped sending or reading, and
// returns their number. An overloaded node cuts none, because it may have stalled them itself: it
// leaves large bodies unread until it has room.
func (n *node) cutStalledTransfers(ctx context.Context) int {
	if n.isOverloaded() {
		return 0
	}
	addresses := n.server.CutStalledTransfers()
	n.closings.StalledTransfers += len(addresses)
	if len(addresses) > 0 {
		n.log.WarnContext(ctx, "the node has cut transfers whose clients had stopped sending or reading",
			"transfers", len(addresses), "first_address", addresses[0])
	}
	return len(addresses)
}

// isOverloaded reports whether requests or handshakes queue up in this node.
func (n *node) isOverloaded() bool { return n.router.Congested() || n.server.HandshakesQueue() }
