package roll

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"tidal/node/api"
	"tidal/node/kit/sleep"
	"tidal/node/rules/quorum"
	"tidal/roll/checkname"
	"tidal/roll/remote"
	"tidal/roll/systems"
)

// rollNode takes a node from its current state to done.
func (r *Runner) rollNode(ctx context.Context, id string, batch []string) error {
	e := r.records.entryOf(id)
	stopped := e.state.stopped() && !e.data.RepeatsCommand
	if e.state == StateStop { // the roll was resumed at this node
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

	if r.isBackAlready(ctx, &node) {
		r.claims.stopRenewing(id)
		e.data.After = node.Incarnation
		r.emit(Event{Event: "note", Node: id, Note: "it runs the old binary already, and needs no restart"})
		return e, r.record(ctx, id, StateStarted, e.data, "it is "+node.Incarnation)
	}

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

	packages := r.patcher.listPackages(ctx, stop.node)
	if err = forEachCompanion(stop.companions, func(c *companion) error { return c.recordStop(ctx) }); err != nil {
		return e, err
	}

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
	node       Node      // the node as it was when it last passed the checks
	passed     time.Time // the time of those checks
	batch      []string
	companions []*companion
	isPrepared bool // the hooks, the drains and any patch have run
	// unpatched has the upgrades that a machine with nothing to patch keeps back.
	unpatched patchData
}

// checkNode records that a node is being checked, and waits until it may stop.
func (r *Runner) checkNode(ctx context.Context, id string, batch []string) (Node, error) {
	if err := r.record(ctx, id, StateCheck, nodeData{}, ""); err != nil {
		return Node{}, err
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
func (r *Runner) takeOutOfService(ctx context.Context, n Node) error {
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
func (r *Runner) callDriver(ctx context.Context, at Node, companions []*companion, serviceOnly bool) error {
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
		return r.Service.Restart(ctx, at, r.identity())
	}

	restartMachine := func() error { return r.Driver.Restart(ctx, at, r.identity()) }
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

// awaitGate waits until the checks allow the nodes in batch to stop, and returns the given node
// from the view that passed them. answered says that this node has answered earlier. If it is
// silent now, awaitGate also waits for it to answer again, because it may still be serving clients
// and be unreachable only from this machine.
func (r *Runner) awaitGate(ctx context.Context, id string, batch []string, answered bool) (Node, error) {
	var node Node
	var blocked []Check
	var probation quorum.Probation
	stoppedAnswering := false
	err := r.await(ctx, waitOptions{
		what:          "the checks before node " + id,
		node:          id,
		interruptible: true,
		judgesStop:    true,
		catchUps:      newCatchUpWatcher(anyNode),
	}, func(v *View) (bool, string, error) {
		if err := r.records.checkNoneRestarted(v); err != nil {
			return false, "", err
		}
		q := r.question(batch)
		// The count of refusals never falls, so pause at once instead of waiting.
		if c := r.Plan.traits().checkRefused(q); c.Level == Block {
			return false, "", &TroubleError{Node: id, Why: c.Detail, Hint: c.Hint}
		}

		blocked = r.blockedNow(ctx, v, q, id)
		aLinkIsBroken := slices.ContainsFunc(blocked, func(c Check) bool { return c.Name == checkname.Links })
		linksAreOnProbation := probation.Observe(aLinkIsBroken, time.Now())
		if linksAreOnProbation && len(blocked) == 0 {
			blocked = []Check{{Name: checkname.Links, Level: Block, Detail: quorum.ProbationNote, Hint: "mend the network between the other nodes first"}}
		}
		if len(blocked) > 0 {
			how := blocked[0].Name + ": " + blocked[0].Detail
			if v.othersSilent(batch) {
				return false, "", &unobservedError{how}
			}
			return false, how, nil
		}
		if err := r.records.checkFinishedAnswer(v); err != nil {
			return false, "", err
		}
		n, _ := v.Node(id)
		// In a rollback, wait for a crashed node: its supervisor is about to start the old binary.
		if r.Plan.Options.goesBack() && !n.Live() {
			return false, "", &unobservedError{fmt.Sprintf("node %s is down: %s", id, n.Why())}
		}
		node = *n
		stoppedAnswering = answered && n.Silent != ""
		if stoppedAnswering {
			return false, "", &unobservedError{fmt.Sprintf("node %s has stopped answering: %s", id, n.Silent)}
		}
		r.mu.Lock()
		defer r.mu.Unlock()
		if v.At.After(r.mu.lastPassedView) {
			r.mu.lastPassedView = v.At
		}
		return true, "", nil
	})
	if t, ok := errors.AsType[*TroubleError](err); ok && t.Hint == "" && len(blocked) > 0 {
		t.Why = fmt.Sprintf("check %s blocks node %s: %s", blocked[0].Name, id, blocked[0].Detail)
		t.Hint = r.Plan.hintAfterBlock(blocked[0])
	} else if ok && stoppedAnswering && t.Node == id {
		t.Hint = "check that the node runs and is reachable from here, then `tidal roll resume`. To restart it in this state, `tidal roll abort` and start a new roll"
	}
	return node, err
}

// blockedNow returns the checks that forbid stopping a node. It calls Runner.Safe only if the
// built-in checks pass, then looks at the canary, and asks the neighbouring clusters last.
func (r *Runner) blockedNow(ctx context.Context, v *View, q Question, id string) []Check {
	blocked := Blocked(Checks(v, q))
	n, isMember := v.Node(id)
	if isMember && len(blocked) == 0 && r.Safe != nil {
		blocked = Blocked([]Check{r.Safe(ctx, []Node{*n})})
	}
	if isMember && len(blocked) == 0 {
		blocked = r.canaryWatch.blockingChecks(n)
	}
	if isMember && len(blocked) == 0 {
		blocked = CheckStore(ctx, r.Plan.Profile, []Node{*n}, r.Watched)
	}
	if len(blocked) == 0 {
		return r.blockedByNeighbours(ctx, id)
	}
	return blocked
}

// recheck waits until a node passes the checks again, and returns its current state. The parameter
// was holds its state at the previous checks. If the node has restarted since then, the error is a
// *retryError.
func (r *Runner) recheck(ctx context.Context, was Node, batch []string) (Node, error) {
	at, err := r.awaitGate(ctx, was.ID, batch, was.Live())
	if err != nil || at.Incarnation == was.Incarnation {
		return at, err
	}
	// A switchover of Patroni restarts PostgreSQL on the former leader, which is no cause for alarm.
	if was.Leads && r.Plan.Profile == systems.Patroni {
		r.patcher.restartedBy.Store(was.ID, restartedByHandover)
		return at, &retryError{"the handover has restarted it"}
	}
	return at, &retryError{"it has restarted meanwhile"}
}

// drain claims a node's drain, and waits until the node owns nothing and no peer routes to it.
func (r *Runner) drain(ctx context.Context, id string, d nodeData) error {
	if err := r.record(ctx, id, StateClaim, d, ""); err != nil {
		return err
	}

	owned, err := r.System.Drain(ctx, id, r.identity())
	switch code := api.CodeOf(err); {
	case code == api.CodeStaleEpoch:
		return ErrTaken
	case isTrouble(err):
		return err
	case err != nil && !isNotYet(err):
		return &TroubleError{
			Node:    id,
			Why:     fmt.Sprintf("the drain of node %s cannot be claimed: %v", id, err),
			byCrash: true,
		}
	}
	r.claims.setHeld(id, true)

	if err = r.record(ctx, id, StateDrain, d, r.Plan.traits().drainNote(owned)); err != nil {
		return err
	}
	err = r.await(ctx, waitOptions{
		what:          fmt.Sprintf("node %s to hand over its work", id),
		node:          id,
		interruptible: true,
	}, func(v *View) (bool, string, error) {
		return r.drainProgress(ctx, id, v)
	})
	if err != nil {
		return err
	}

	if err = r.record(ctx, id, StateHandedOver, d, ""); err != nil {
		return err
	}
	err = r.await(ctx, waitOptions{
		what:          fmt.Sprintf("all nodes to know that node %s owns nothing", id),
		node:          id,
		interruptible: true,
	}, func(*View) (bool, string, error) {
		routes, routesErr := r.System.Routes(ctx, id)
		if routesErr != nil {
			return false, "", &unobservedError{routesErr.Error()}
		}
		return len(routes) == 0, "requests are still routed there by " + strings.Join(routes, ", "), nil
	})
	if err != nil {
		return err
	}

	return r.record(ctx, id, StatePeersAcked, d, r.Plan.traits().peersAckedNote)
}

// isTrouble reports whether a cluster has given up a drain, so that the roll must not ask for it again.
func isTrouble(err error) bool {
	_, isIt := errors.AsType[*TroubleError](err)
	return isIt
}

// drainProgress renews the claim on the drain of the given node. It reports whether the node has
// handed over its tables and its leadership, and returns a status text.
func (r *Runner) drainProgress(ctx context.Context, id string, v *View) (done bool, how string, _ error) {
	owned, err := r.System.Drain(ctx, id, r.identity())
	n, known := v.Node(id)
	switch {
	case api.CodeOf(err) == api.CodeStaleEpoch:
		return false, "", ErrTaken
	case isTrouble(err):
		return false, "", err
	case known && n.Silent != "": // Without an answer, it is also unknown whether the node still leads.
		return false, "", &unobservedError{n.Silent}
	case isNotYet(err):
		return false, err.Error(), nil
	case err != nil:
		return false, "", &unobservedError{"it does not answer: " + err.Error()}
	}
	alone := 0 // tables that no other node can own
	for i := range v.Tables {
		if t := &v.Tables[i]; len(t.Replicas) == 1 && t.hasReplicaOn([]string{id}) {
			alone++
		}
	}
	leads := known && n.MetaVoter && v.leads(id) && metaVoters(v) > 1
	return owned <= alone && !leads, r.Plan.traits().handOverStatus(owned, leads), nil
}

func metaVoters(v *View) int {
	n := 0
	for i := range v.Nodes {
		if v.Nodes[i].MetaVoter {
			n++
		}
	}
	return n
}
