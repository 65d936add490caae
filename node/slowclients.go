package node

import (
	"context"
	"time"

	"tidal/node/kit/sleep"
)

// A restart in place follows three rules for slow clients, in this order:
//
//  1. It cuts no transfer that advances, for up to transferLimit.
//  2. It lets a new connection send its first request.
//  3. It keeps the port shut as briefly as that allows, because new connections wait meanwhile.
//
// So it first waits with its port open, which this file does. It waits for the transfers that are
// under way at the order, and after the hand-over it looks for a moment without any.
//
// Transfers that overlap never leave such a moment. The node cannot turn a new one away either,
// because TLS hides it until the connection is accepted. The node therefore shuts the port while they
// run, which is the job of shutport.go. It then closes only the connections that carry transfers, so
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
