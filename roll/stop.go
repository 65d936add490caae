package roll

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"time"

	"tidal/node/api"
	"tidal/node/kit/clip"
	"tidal/node/kit/sleep"
	"tidal/roll/clusterview"
	"tidal/roll/plans"
	"tidal/roll/remote"
)

// rollNode takes a node from its current state to done.
func (r *Runner) rollNode(ctx context.Context, id string, batch []string) error {
	e := r.records.entryOf(id)
	stopped := e.state.stopped() && !e.data.RepeatsCommand

	// The state stop is recorded before the driver is called, so an earlier run may have died between the two. The
	// node's incarnation shows whether it still needs its restart.
	if e.state == StateStop {
		err := r.awaitRestart(ctx, id, &e.data, true)
		if retry, ok := errors.AsType[*retryError](err); ok {
			r.emit(Event{Event: "note", Node: id, Note: retry.Error()})
			stopped = false
		} else if err != nil {
			return err
		}
	}

	if !stopped {
		var err error
		if e, err = r.stopNode(ctx, id, batch); err != nil {
			return err
		}
	}

	if e.wasSkipped() {
		return nil
	}
	return r.awaitRecovery(ctx, id, e.data)
}

// retryError sends a node back to StateCheck.
type retryError struct{ why string }

// Error implements error.
func (e *retryError) Error() string { return e.why + ": it is checked again" }

// stopNode drains a node and initiates its restart. It starts over after a *retryError, such as an
// expired claim.
func (r *Runner) stopNode(ctx context.Context, id string, batch []string) (journalEntry, error) {
	var retry *retryError
	for range maxAttempts {
		e, err := r.tryStop(ctx, id, batch)
		var again bool
		retry, again = errors.AsType[*retryError](err)
		if !again {
			return e, err
		}
		r.emit(Event{Event: "note", Node: id, Note: retry.Error()})
	}
	return journalEntry{}, &TroubleError{
		Node:    id,
		Why:     fmt.Sprintf("node %s was not stopped in %d attempts; the last time: %s", id, maxAttempts, retry.why),
		byCrash: true,
	}
}

// tryStop makes one attempt to check, drain and restart a node. The nodes that other clusters have
// on its machine take each step with it.
func (r *Runner) tryStop(ctx context.Context, id string, batch []string) (journalEntry, error) {
	e := journalEntry{}
	node, err := r.checkNode(ctx, id, batch)
	if err != nil {
		return e, err
	}

	// In a rollback, a crash may have returned the node to its old binary. It then skips the stop, but must still catch
	// up and settle.
	if r.isBackAlready(ctx, &node) {
		r.claims.stopRenewing(id)
		e.data.After = node.Incarnation
		r.emit(Event{Event: "note", Node: id, Note: "it runs the old binary already, and needs no restart"})
		return e, r.record(ctx, id, StateStarted, e.data, "its boot id is "+node.Incarnation)
	}

	// Every node on the machine passes its checks before any of them is drained.
	stop := &pendingStop{node: node, batch: batch, companions: r.companionsOf(id)}
	if err = forEachCompanion(stop.companions, func(c *companion) error { return c.check(ctx) }); err != nil {
		return e, err
	}
	needed, err := r.prepareIfNeeded(ctx, stop)
	if err != nil {
		return e, err
	}
	if !needed {
		return r.finishWithoutStop(ctx, stop)
	}

	// The packages go into the record of the stop, from which the report reads them even after a resume.
	packages := r.patcher.listPackages(ctx, stop.node)

	if err = forEachCompanion(stop.companions, func(c *companion) error { return c.recordStop(ctx) }); err != nil {
		return e, err
	}

	// The journal gets the old incarnation before the driver acts, so that a resumed roll can tell whether the restart
	// has happened.
	e.state = StateStop
	e.data = nodeData{Before: node.Incarnation, Trial: r.trialTerms(id), Patch: packages}
	if err = r.record(ctx, id, StateStop, e.data, ""); err != nil {
		return e, err
	}
	return e, r.restart(ctx, stop, e.data)
}

// pendingStop holds the state of a node that has passed its first checks, and has not been
// restarted yet.
type pendingStop struct {
	node       clusterview.Node // the node as it was when it last passed the checks
	passed     time.Time        // the time of those checks
	batch      []string
	companions []*companion
	isPrepared bool // the hooks, the drains and any patch have run
	// unpatched has the upgrades that a machine with nothing to patch keeps back.
	unpatched patchData
}

// checkNode records that a node is being checked, and waits until it may stop.
func (r *Runner) checkNode(ctx context.Context, id string, batch []string) (clusterview.Node, error) {
	if err := r.record(ctx, id, StateCheck, nodeData{}, ""); err != nil {
		return clusterview.Node{}, err
	}
	at, err := r.awaitGate(ctx, id, batch, r.mustAnswer(id))
	if err != nil && r.records.drainedEarlier(id) {
		err = r.blameDrain(ctx, id, err)
	}
	return at, err
}

// prepareIfNeeded reports whether the roll's condition asks for a restart of the node, and if so
// prepares the stop. A roll that patches machines prepares first and runs the condition afterwards,
// because only the patch shows whether a reboot is needed.
func (r *Runner) prepareIfNeeded(ctx context.Context, stop *pendingStop) (bool, error) {
	if r.patcher.patches() {
		return r.patchAndDecide(ctx, stop)
	}
	if needed, err := r.condition.needsRestart(ctx, stop.node); !needed {
		return false, err
	}
	return true, r.prepare(ctx, stop)
}

// patchAndDecide patches a machine, and reports whether it needs a reboot. Running the condition
// over ssh takes seconds, in which a node may fail or the operator may ask for a pause. The checks
// are therefore repeated afterwards.
func (r *Runner) patchAndDecide(ctx context.Context, stop *pendingStop) (bool, error) {
	isUpToDate, err := r.hasNothingToPatch(ctx, stop)
	if err != nil {
		return false, err
	}
	if isUpToDate {
		stop.unpatched = r.patcher.listKeptBack(ctx, stop.node)
		stop.unpatched.addOtherServices(ctx, stop.node, r.unitsOnMachine(stop))
		return false, nil
	}

	if err = r.prepare(ctx, stop); err != nil {
		return false, err
	}

	// Without a condition every machine reboots, and prepare has just repeated the checks.
	if r.Plan.Options.If == "" {
		return true, nil
	}
	if needed, conditionErr := r.condition.needsRestart(ctx, stop.node); !needed {
		return false, conditionErr
	}
	return true, r.recheckMachine(ctx, stop)
}

// prepare gets a machine ready for its stop. It runs the hook Before and the drain for the node and
// for each companion, and patches the machine if the roll asks for that. It then repeats the
// checks, because the clusters may have changed meanwhile.
func (r *Runner) prepare(ctx context.Context, stop *pendingStop) error {
	before := stop.node
	stop.isPrepared = true

	// The facts are noted first, because a hook, a drain or a patch can each take something away.
	r.comparison.noteBeforeStop(ctx, before.ID)
	for _, c := range stop.companions {
		c.runner.comparison.noteBeforeStop(ctx, c.OtherNode)
	}

	if err := r.takeOutOfService(ctx, before); err != nil {
		return err
	}
	if err := forEachCompanion(stop.companions, func(c *companion) error { return c.runner.takeOutOfService(ctx, c.node) }); err != nil {
		return err
	}

	if r.patcher.patches() {
		return r.patchMachine(ctx, stop)
	}
	if rebootsOverSSH(r.Driver) {
		if err := checkNotPatching(ctx, before); err != nil {
			return err
		}
	}
	return r.recheckDrainedMachine(ctx, stop)
}

// recheckDrainedMachine is like recheckMachine, and adds to a failure what the drain may have to do with it.
func (r *Runner) recheckDrainedMachine(ctx context.Context, stop *pendingStop) error {
	before := stop.node
	err := r.recheckMachine(ctx, stop)
	if err != nil && before.Incarnation != "" {
		return r.blameDrain(ctx, before.ID, err)
	}
	return err
}

// takeOutOfService runs the hook Before for a node, and drains the node if it answers.
func (r *Runner) takeOutOfService(ctx context.Context, n clusterview.Node) error {
	if err := r.hook.runBefore(ctx, n.ID); err != nil {
		return err
	}
	if !n.Live() {
		return nil
	}
	if err := r.drain(ctx, n.ID, nodeData{Before: n.Incarnation}); err != nil {
		return r.blameDrain(ctx, n.ID, err)
	}
	if n.Leads && r.Plan.Profile != "" {
		r.leadership.announceNewLeader(ctx, n)
	}
	return nil
}

// recheckMachine repeats the checks of a node and its companions. The node comes last, because its
// checks include the quorums of all clusters.
func (r *Runner) recheckMachine(ctx context.Context, stop *pendingStop) error {
	if err := forEachCompanion(stop.companions, func(c *companion) error { return c.recheck(ctx) }); err != nil {
		return err
	}
	at, err := r.recheck(ctx, stop.node, stop.batch)
	if err != nil {
		return err
	}
	stop.node = at
	stop.passed = time.Now()
	return nil
}

// restart has the driver restart the node, and retries failures that certainly had no effect.
// Before each attempt it repeats the checks if they are older than maxCheckAge, which can happen if
// the journal, the terminal or the node was slow to respond.
func (r *Runner) restart(ctx context.Context, stop *pendingStop, d nodeData) error {
	node := stop.node
	began := time.Now()
	for {
		if time.Since(stop.passed) > maxCheckAge {
			if err := r.recheckMachine(ctx, stop); err != nil {
				return err
			}
		}

		err := r.callDriver(ctx, node, stop.companions, d.Patch.ServiceOnly)
		if failed, ok := errors.AsType[*remote.CommandError](err); ok {
			return r.commandFailed(node, failed)
		}

		// Only CodeNotReady, which says that nothing was done, is retried here, and only for the stall time.
		switch code := api.CodeOf(err); {
		case err == nil, code == api.CodeOutcomeUnknown:
			return nil // later views show the result
		case errors.Is(err, ErrTaken), code == api.CodeStaleEpoch:
			return ErrTaken
		case code == api.CodeClaimed:
			return &retryError{"its claim had expired"}
		case code == api.CodeCheckFailed, code == api.CodeNotFound: // the node certainly did not restart
			if recordErr := r.record(ctx, node.ID, StateCheck, d, "it was not restarted"); recordErr != nil {
				return recordErr
			}
			return notRestarted(node.ID, err)
		case code != api.CodeNotReady || time.Since(began) > r.Plan.Options.Stall:
			trouble := notRestarted(node.ID, err)
			if !node.Live() {
				trouble.Hint = "the node is down, so start it yourself; then continue with `tidal roll resume`"
			}
			return trouble
		}

		if !sleep.For(ctx, 500*time.Millisecond) {
			return context.Cause(ctx)
		}
	}
}

// callDriver renews the roll's lock, and then has the driver restart the node. Not every driver
// would notice that another operator has taken the roll over, but the renewal fails in that case.
func (r *Runner) callDriver(ctx context.Context, at clusterview.Node, companions []*companion, serviceOnly bool) error {
	call, cancel := context.WithTimeout(ctx, 2*renewInterval)
	defer cancel()
	_, err := r.Journal.ChangeRoll(call, api.RollRenew, r.Roll.ID, api.RollChange{Epoch: r.Roll.Epoch})
	switch {
	case isLockLost(err):
		return ErrTaken
	case err != nil:
		return NothingDone(err)
	}

	if serviceOnly {
		return r.Service.Restart(ctx, at, r.Hold())
	}

	// Each companion wraps the reboot in its own preparation, so the machine goes down only if all of those succeed.
	restartMachine := func() error { return r.Driver.Restart(ctx, at, r.Hold()) }
	for _, c := range companions {
		restartMachine = c.wrapReboot(ctx, restartMachine)
	}
	return r.aroundReboot(ctx, at, restartMachine)
}

// NothingDone marks an error that occurred before a driver touched the node, so that the
// runner may retry.
func NothingDone(err error) error {
	if slices.Contains([]api.Code{api.CodeStaleEpoch, api.CodeClaimed, api.CodeNotFound}, api.CodeOf(err)) {
		return err
	}
	return &api.Error{Code: api.CodeNotReady, Message: err.Error()}
}

func notRestarted(id string, err error) *TroubleError {
	refused := api.CodeOf(err) == api.CodeCheckFailed || api.CodeOf(err) == api.CodeNotFound
	return &TroubleError{Node: id, Why: fmt.Sprintf("node %s was not restarted: %v", id, err), byCrash: !refused}
}

// The rest of this file deals with a restart command that has failed. Such a command may have restarted its node, and have
// left out a later step, so a new incarnation alone does not show that it has done its job.

// commandFailed handles a restart command that has failed. It normally remembers the failure and
// returns nil, because later views will show whether the node has restarted anyway. They cannot
// show that if the node's old incarnation is unknown, so in that case it pauses the roll.
func (r *Runner) commandFailed(at clusterview.Node, failed *remote.CommandError) error {
	if at.Incarnation == "" {
		return &TroubleError{
			Node: at.ID,
			Why:  fmt.Sprintf("the command for node %s failed, and its previous boot id is unknown: %v", at.ID, failed),
			Hint: "fix the command, then `tidal roll resume`, which checks the node again and restarts it",
		}
	}
	r.emit(Event{
		Event: "note",
		Node:  at.ID,
		Note:  "its command failed; checking whether it restarted anyway: " + failed.Exit(),
	})
	r.mu.Lock()
	defer r.mu.Unlock()
	r.mu.commandErrors[at.ID] = failed
	return nil
}

// unexcusedCommandFailure describes the failure of the command that has restarted a node. It returns "" if there was none,
// or if the node's return proves that the command has done all that it had to.
func (r *Runner) unexcusedCommandFailure(id string, d *nodeData) string {
	r.mu.Lock()
	failed := r.mu.commandErrors[id]
	r.mu.Unlock()

	options := &r.Plan.Options
	isRebootOfPreset := options.Reboots() && !d.Patch.ServiceOnly
	onlyDeletesPod := options.Driver == plans.DriverKubernetes
	// A rollback is urgent, and compares the binary of each node with the one that it wants.
	if failed == nil || isRebootOfPreset || onlyDeletesPod || options.GoesBack() || isCutOffByReboot(failed) {
		return ""
	}
	return clip.Fit(failed.Exit(), remote.OutputShown)
}

// isCutOffByReboot recognises an operator's own command, such as `ssh {host} reboot`, that has ended its own connection.
func isCutOffByReboot(failed *remote.CommandError) bool {
	asksForReboot := regexp.MustCompile(`\b(reboot|shutdown|kexec)\b`).MatchString(failed.Command)
	return asksForReboot && remote.ExitCodeOf(failed) == remote.ExitOfSSH
}

// pauseForFailedCommand pauses the roll at a node that is back although its command has failed. It records that a resumed
// roll must run the command again.
func (r *Runner) pauseForFailedCommand(ctx context.Context, id string, d nodeData) error {
	d.RepeatsCommand = true
	if err := r.record(ctx, id, StateSettled, d, "its command has failed"); err != nil {
		return err
	}

	return &TroubleError{
		Node: id,
		Why:  fmt.Sprintf("node %s is back, but its command has failed: %s", id, d.CommandFailure),
		Hint: "mend the cause; `tidal roll resume` then runs the command for this node again",
	}
}
