package node

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"time"

	"tidal/node/api"
	"tidal/node/internal/disk/store"
	"tidal/node/internal/format/wire"
	"tidal/node/internal/placement/ready"
	"tidal/node/internal/rows/requests"
	"tidal/node/kit/sleep"
)

// Timeouts of a graceful stop. The hand-over and all waits share drainBudget.
const (
	drainBudget = 20 * time.Second
	graceQuiet  = 500 * time.Millisecond     // time without requests that ends the grace period
	maxGrace    = 3 * time.Second            // ends the grace period even if requests keep arriving
	ackTimeout  = 5 * time.Second            // wait for peers to acknowledge the new owners
	closeBudget = api.StopMost - drainBudget // wait for the last requests in flight
)

// Timeouts of a restart in place.
const (
	idleAfter = time.Second // silence after which a connection may be closed
	// oldConnsTimeout limits the wait for old connections to end while new ones are served. It also
	// limits the wait for the database's flush.
	oldConnsTimeout = 1500 * time.Millisecond
	// settleTimeout limits the wait for all connections to end while the port still accepts.
	settleTimeout = 3 * time.Second
	// closeTimeout limits the time from restart.graceBeganAt until the node has closed. After it, the
	// process exits instead of restarting.
	closeTimeout = 10 * time.Second
	// connectionPoll is the interval at which the node checks its connections.
	connectionPoll = 2 * time.Millisecond
	// endTimeout is the time from restart.graceBeganAt until the remaining connections are cut.
	endTimeout = 5 * time.Second
	// lastAnswers is the final part of endTimeout, which is reserved for the last responses.
	lastAnswers = 500 * time.Millisecond
)

// Timeouts for requests that shutdown cuts off.
const (
	// cutAnswerTimeout limits the wait for their error responses to be written.
	cutAnswerTimeout = 250 * time.Millisecond
	// cutCountTimeout limits the wait for the remaining requests to end and be counted, after their
	// connections are closed.
	cutCountTimeout = 500 * time.Millisecond
)

// serveUntilStop waits for a reason to stop or restart, drains the node, and ends its requests.
func (n *node) serveUntilStop(ctx, run context.Context) {
	for stops := false; !stops; {
		select {
		case <-run.Done():
			stops = true
		case <-ctx.Done():
			n.drainForStop(run)
			stops = true
		case <-n.cluster.Drain.Removed():
			n.drainForStop(run)
			stops = true
		case next := <-n.restart.wanted:
			stops = n.drainForRestart(ctx, run, next)
		case <-n.cluster.Lease.Gone():
			// A restart was cancelled, but its withdrawal of the lease has taken effect anyway.
			// Only a restart can get the node a new lease.
			stops = n.drainForRestart(ctx, run, n.restart.last)
		}
	}

	n.enter(ready.Stop)
	if run.Err() == nil {
		n.markRun(run, n.crashes.MarkStopped)
	}

	end, cancel := context.WithTimeout(context.WithoutCancel(ctx), n.endBudget())
	defer cancel()
	if run.Err() == nil {
		n.cluster.Lease.Withdraw(end)
	}
	n.closings.UnusedConnections = n.endRequests(end, run, n.port.web)

	if !n.lock.Moved(n.o.Config.Node.Data) {
		n.requests.Save(n.restart.portShutAt, n.closings)
	}
	n.saveHandshakes()
}

// markRun calls mark, which records in a file whether the node is running or has stopped. The next
// start reads that file to detect a crash. A node with a full disk must still run, so a failure is
// only logged.
func (n *node) markRun(ctx context.Context, mark func() error) {
	if n.lock.Moved(n.o.Config.Node.Data) {
		return
	}
	if err := mark(); err != nil {
		n.log.WarnContext(ctx, "the count of crashes may be wrong after the next start", "error", err)
	}
}

// drainForStop hands all tables over, and keeps serving until load balancers have dropped the node
// and requests cease.
func (n *node) drainForStop(run context.Context) {
	n.notice(NoticeStopping)
	n.enter(ready.Drain)
	ctx, cancel := context.WithTimeout(run, drainBudget)
	defer cancel()
	// Wait for the load balancers before withdrawing the lease, because peers keep this node's
	// routes current only while it has a lease.
	err := n.handOver(ctx, func() error {
		n.linger(ctx)
		return nil
	})
	n.gracePeriod(ctx, err)
}

// handOver transfers all tables, waits for peers to confirm the new owners, and calls the function
// last. If that call succeeds, handOver withdraws the node's lease as soon as no quorum depends on
// this node. The withdrawal cannot be undone.
//
// All steps must end maxGrace before the deadline of ctx, which leaves time for the grace period.
// The error comes from last, or from the request for approval of the stop.
func (n *node) handOver(ctx context.Context, last func() error) error {
	if deadline, ok := ctx.Deadline(); ok {
		limited, cancel := context.WithDeadline(ctx, deadline.Add(-maxGrace))
		defer cancel()
		ctx = limited
	}
	begun := time.Now()
	n.cluster.Drain.ForStop(ctx)
	n.log.InfoContext(ctx, "tables handed over", "duration", time.Since(begun))
	acks, cancel := context.WithTimeout(ctx, ackTimeout)
	defer cancel()
	if missing := n.cluster.Drain.AwaitReleased(acks); len(missing) > 0 {
		n.log.WarnContext(ctx, "not every node has acknowledged the new owners", "missing", missing)
	}
	if err := last(); err != nil {
		return err
	}
	if err := n.cluster.Drain.AwaitStopApproval(ctx); err != nil {
		return err
	}
	n.log.InfoContext(ctx, "stop approved", "duration", time.Since(begun))
	return nil
}

// linger keeps serving until /health has returned 503 long enough for load balancers to drop the
// node. It returns early by graceQuiet, because the grace period that follows lasts at least that
// long.
func (n *node) linger(ctx context.Context) {
	left := n.o.Config.Node.Delay() - time.Since(n.drainBegan) - graceQuiet
	if left <= 0 {
		return
	}
	n.log.InfoContext(ctx, "serving until load balancers have left", "duration", left)
	sleep.For(ctx, left)
}

// gracePeriod keeps serving after a hand-over until requests cease, and slow transfers have ended
// or stalled. It then closes the port. err is the result of handOver.
func (n *node) gracePeriod(ctx context.Context, err error) {
	if err != nil {
		n.log.WarnContext(ctx, "drain timed out: stopping although a quorum may be lost", "error", err)
	}
	n.linger(ctx)
	n.flush() // closing the database waits for the flush
	n.server.Draining()
	n.server.DrainEtcdClients()
	defer n.cutStalledTransfers(ctx) // otherwise a roll would count them as refused requests

	grace := time.Now()
	n.await(ctx, drainBudget, func(time.Duration) bool {
		inFlight, last := n.server.Activity()
		isQuiet := inFlight == 0 && time.Since(later(last, grace)) >= graceQuiet
		isOver := isQuiet || time.Since(grace) >= maxGrace
		transfers := n.movingTransfers(grace.Add(maxGrace))
		return isOver && transfers == 0
	})
	n.closePortForStop(ctx)
	n.log.InfoContext(ctx, "grace ended", "duration", time.Since(grace))
}

func later(a, b time.Time) time.Time {
	if a.After(b) {
		return a
	}
	return b
}

// drainForRestart hands all tables over and stops accepting connections, for a restart in place. If
// the context stop ends meanwhile, the node stops instead of restarting. The result is true if the
// node must now shut down.
//
// If a group would lose its quorum or the binary is gone, it cancels the restart and returns false,
// and the node serves again. Once the lease is withdrawn the restart cannot be cancelled, because
// this incarnation never gets a second lease.
func (n *node) drainForRestart(stop, run context.Context, next restartTarget) bool {
	n.notice(NoticeRestarting)
	n.enter(ready.Drain) // further restart orders are refused
	n.restart.last = next
	port, err := n.listener.Dup()
	if err != nil {
		return n.abortRestart(run, err)
	}
	waits, cancelWaits := context.WithCancel(run)
	defer cancelWaits()
	unregister := context.AfterFunc(stop, cancelWaits)
	defer unregister()

	n.restart.beganAt = time.Now()
	transfersOverlap := n.awaitTransfersBeforeHandOver(waits)

	ctx, cancel := context.WithTimeout(run, drainBudget)
	defer cancel()
	err = n.handOver(ctx, func() error {
		if stop.Err() == nil {
			n.releaseMemory()
			return n.o.Program.Prepare(next.binary, next.checked)
		}
		n.linger(ctx)
		return nil
	})
	switch {
	case stop.Err() != nil:
		return n.stopInstead(ctx, port, err)
	case err == nil || run.Err() != nil:
	case n.drainBegan.IsZero(): // the node has never served, so it cannot resume
	case n.cluster.Lease.ConfirmWithdrawn(run):
		n.log.WarnContext(run, "the lease is withdrawn: the restart goes on", "error", err)
	default:
		n.cancelRestart(run, errors.Join(err, port.Close()))
		return false
	}

	// From here on the process ends in any case. Switch to the new binary now, so that it also runs
	// if the restart in place fails and the supervisor starts the node.
	if err = n.trials.Switch(next.binary, next.trial); err != nil {
		n.log.ErrorContext(run, "binary not installed: restarting with the one at the node's path", "binary", next.binary, "error", err)
	}

	// Overlapping transfers will keep the port shut until the last of them ends. A client whose
	// connection was closed before that could not get a new one, so the node keeps the connections.
	keepsConnections := transfersOverlap && !n.isOverloaded()
	n.db.PrepareClose()
	flushed := n.flush()
	if keepsConnections {
		n.awaitPauseInTransfers(waits)
	} else {
		n.settleConnections(waits, flushed)
		n.awaitTransfersBeforeShutting(waits)
	}

	if stop.Err() == nil {
		n.shutPort(waits, port, keepsConnections)
	}
	switch {
	case n.restart.failed != nil: // The port could not be kept, so the process exits.
	case stop.Err() == nil:
		time.AfterFunc(time.Until(n.restart.graceBeganAt.Add(closeTimeout)), func() { close(n.restart.timedOut) })
	default: // A signal has come, before or after the port was shut.
		n.reopenPort(run)
		// Give the stop a new drainBudget. Its time counts from the stop signal, and ctx may have
		// expired during the wait for transfers.
		afterSignal, endStop := context.WithTimeout(run, drainBudget)
		defer endStop()
		return n.stopInstead(afterSignal, port, nil)
	}
	return true
}

// settleConnections asks clients to close their connections, and waits for the database's flush. These
// slow steps of a restart run while the port still accepts, so that no client waits for them. It stops
// waiting if the TLS handshakes of reconnecting clients queue up, because that queue must be empty
// within endTimeout.
func (n *node) settleConnections(ctx context.Context, flushed func() bool) {
	if n.router.Congested() {
		// A congested node does not close its old connections early, because its clients would have
		// to queue up twice to reconnect. It refuses large writes, which could take longer than
		// endTimeout.
		n.router.RefuseLargeWrites()
		n.await(ctx, api.Patience, func(time.Duration) bool { return !n.router.HasLargeWrites() })
		n.await(ctx, oldConnsTimeout, func(time.Duration) bool { return flushed() })
		n.server.Draining()
		return
	}
	n.server.DrainExisting()
	n.await(ctx, oldConnsTimeout, func(silence time.Duration) bool {
		return (flushed() && n.server.Settled(silence)) || n.server.HandshakesQueue()
	})
	n.server.Draining()
	n.await(ctx, settleTimeout, func(silence time.Duration) bool { return n.server.Settled(silence) || n.server.HandshakesQueue() })
}

// stopInstead turns a restart in place into a stop. It always returns true.
func (n *node) stopInstead(ctx context.Context, port *os.File, err error) bool {
	n.notice(NoticeStopping)
	if closeErr := port.Close(); closeErr != nil {
		n.log.WarnContext(ctx, "close the port", "error", closeErr)
	}
	n.gracePeriod(ctx, err)
	return true
}

// abortRestart cancels a restart because the port cannot be kept, and returns false. If the lease
// is already withdrawn or the node has never served, the node cannot resume. abortRestart then
// returns true, and the process must exit.
func (n *node) abortRestart(run context.Context, err error) bool {
	if n.cluster.Lease.Withdrawn() || n.drainBegan.IsZero() {
		n.restart.failed = fmt.Errorf("%w: %w", ErrPort, err)
		return true
	}
	n.cancelRestart(run, err)
	return false
}

// cancelRestart reports why a restart does not happen, and undoes its drain.
func (n *node) cancelRestart(run context.Context, cause error) {
	n.log.ErrorContext(run, "restart in place cancelled: the node keeps serving", "error", cause)
	n.events.Emit(api.Event{
		Kind:   api.EventAbandoned,
		Member: n.o.Config.Node.ID,
		From:   "the restart",
		Why:    cause.Error(),
	})
	n.restart.ordered.Store(nil)
	n.restart.beganAt = time.Time{}
	n.server.CloseAfterTransfers(false)
	n.closings = requests.Closings{}
	n.cluster.Drain.CancelStop()
	n.enter(ready.Serving)
	n.notice(NoticeReady)
}

// flush starts flushing the memtables so that the next run opens faster, and returns a function that
// reports completion. It skips a full or overloaded disk.
func (n *node) flush() (done func() bool) {
	if n.space.Full() || n.db.Load() >= store.LoadHeavy {
		return func() bool { return true }
	}
	flushed, err := n.db.Flush()
	if err != nil {
		n.log.Warn("flush failed: the next start will replay the write-ahead log", "error", err)
		return func() bool { return true }
	}
	return func() bool {
		select {
		case <-flushed:
			return true
		default:
			return false
		}
	}
}

// await polls done until it returns true, limit has passed or run ends. It passes idleAfter to
// done, as the time of silence after which a connection counts as idle.
func (n *node) await(run context.Context, limit time.Duration, done func(silence time.Duration) bool) {
	begun := time.Now()
	t := time.NewTicker(connectionPoll)
	defer t.Stop()
	for !done(idleAfter) && time.Since(begun) < limit {
		select {
		case <-t.C:
		case <-run.Done():
			return
		}
	}
}

// endBudget returns the time limit for requests in flight at shutdown. In a restart, new clients
// wait in the backlog meanwhile, so a slow request is cut off before they time out.
func (n *node) endBudget() time.Duration {
	if n.restart.portShutAt.IsZero() {
		return closeBudget
	}
	if n.restart.onlyClientsAreSlow {
		return max(time.Until(n.restart.graceBeganAt.Add(shutGrace)), answerGrace)
	}
	return min(closeBudget, time.Until(n.restart.graceBeganAt.Add(endTimeout)))
}

// endRequests lets the requests in flight finish until the context end expires, and then cuts them
// off. If the context run has ended, it cuts them off at once. It then waits briefly for their
// handlers to return, so that the node's request counters include them.
//
// It returns the number of connections that it has closed before their first request.
func (n *node) endRequests(end, run context.Context, web *http.Server) (unusedConnections int) {
	n.server.EndStreams(end)
	unusedConnections = n.server.UnusedConnections()

	rest := context.WithoutCancel(end)
	if run.Err() == nil {
		n.shutdownHTTP(end, web)
		n.cancelRequests(errDone)
		if n.restart.onlyClientsAreSlow {
			n.server.CutConnections()
		}
		// Write pending responses before closing their connections.
		n.await(rest, cutAnswerTimeout, func(time.Duration) bool { return !n.server.Answering() })
	}
	if err := web.Close(); err != nil {
		n.log.WarnContext(rest, "close the port", "error", err)
	}
	n.await(rest, cutCountTimeout, func(time.Duration) bool {
		inFlight, _ := n.server.Activity()
		return inFlight == 0
	})
	return unusedConnections
}

// shutdownHTTP closes the port, and waits for the requests on the remaining connections.
func (n *node) shutdownHTTP(ctx context.Context, web *http.Server) {
	// Clients open connections in advance, and web.Shutdown waits 5 s for a connection that has
	// never sent a request. So cancel that wait once all connections are idle.
	idle, cancel := context.WithCancel(ctx)
	defer cancel()
	go func() {
		defer cancel()
		n.await(idle, closeBudget, func(time.Duration) bool { return !n.server.Answering() })
	}()
	if err := web.Shutdown(idle); err != nil && n.server.Answering() {
		n.log.WarnContext(ctx, "requests were still in flight at the end", "error", err)
	}
}

// closePort closes the port, if it was bound.
func (n *node) closePort() {
	if n.port.web == nil {
		return
	}
	n.cancelRequests(errDone)
	_ = n.port.web.Close() // Run has the error that matters
	<-n.port.served
}

// closeAll closes storage, and unlocks the directory unless the next incarnation inherits it. The
// error may be a *RestartError.
func (n *node) closeAll() error {
	next := n.inheritance()
	if next == nil {
		return errors.Join(n.restart.failed, n.closeStorage())
	}
	if _, err := n.guarded(n.closeDatabase); err != nil {
		return errors.Join(err, next.Close())
	}
	return next
}

// inheritance returns the files for the next incarnation, or nil for a plain stop.
func (n *node) inheritance() *RestartError {
	if n.restart.port == nil {
		return nil
	}
	return &RestartError{Port: n.restart.port, Lock: n.lock.File()}
}

func (n *node) closeStorage() error {
	var err error
	if n.db != nil {
		var failed bool
		if failed, err = n.guarded(n.closeDatabase); failed {
			return err
		}
	}
	if n.lock != nil {
		err = errors.Join(err, n.lock.Close())
	}
	return err
}

// closeDatabase closes the database. If the data directory has been replaced, it returns ErrMoved
// instead, because closing would write into the new directory.
func (n *node) closeDatabase() error {
	if n.lock.Moved(n.o.Config.Node.Data) {
		return ErrMoved
	}
	return n.db.Close()
}

func (n *node) reportFatal(err error) {
	select {
	case n.fatal <- err:
	default:
	}
}

// guarded runs f, a step of startup or shutdown that uses the database. A failed database blocks
// its callers forever, so guarded abandons f after a fatal disk error or a restart's timeout. In
// that case failed is true, and the process must exit.
func (n *node) guarded(f func() error) (failed bool, err error) {
	done := make(chan error, 1)
	go func() { done <- f() }()
	select {
	case err = <-done:
	case fatal := <-n.fatal:
		return true, n.diskError(fatal)
	case <-n.restart.timedOut:
		return true, ErrSlowClose
	}
	select {
	case fatal := <-n.fatal:
		return true, n.diskError(fatal)
	default:
		return false, err
	}
}

// abortStart closes storage after prepare has failed, and returns Run's error.
func (n *node) abortStart(err error) error {
	switch {
	case errors.Is(err, errDone):
		return n.closeStorage()
	case isDiskError(err):
		return errors.Join(n.diskError(err), n.closeStorage())
	}
	return errors.Join(fmt.Errorf("%w: %w", ErrSetup, err), n.closeStorage())
}

// exitError converts the error of a part into Run's error.
func (n *node) exitError(err error) error {
	switch {
	case isDiskError(err):
		return n.diskError(err)
	case errors.Is(err, wire.ErrNewer):
		return fmt.Errorf("%w: %w", ErrSetup, err)
	}
	return err
}
