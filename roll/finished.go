package roll

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"tidal/node/kit/plural"
	"tidal/roll/checks"
	"tidal/roll/clusterview"
)

// checkNoneRestarted fails if a node has restarted again after the roll finished it. The roll may
// have caused that crash, so it must not go on to further nodes.
func (n *nodeRecords) checkNoneRestarted(v *clusterview.View) error {
	for _, done := range n.finished() {
		now, member := v.Node(done.id)
		if member && now.Incarnation != "" && now.Incarnation != done.data.After {
			hint := "the node's log shows why; if the cause is harmless, continue with `tidal roll resume`"
			if n.sources.planLacksWitness {
				hint = "the node's log shows why, unless only the probe `incarnation` answers differently now; " +
					"if the cause is harmless, continue with `tidal roll resume`"
			}
			return &TroubleError{
				Node: done.id,
				Why:  fmt.Sprintf("node %s has restarted since the roll finished it: it was %s, and is %s now", done.id, done.data.After, now.Incarnation),
				Hint: hint,
			}
		}
	}
	return nil
}

// checkFinishedAnswer returns an *unobservedError if a node that the roll has finished does not
// answer. The node may have crashed, and checkNoneRestarted cannot see a crash until the node is
// back with a new incarnation.
func (n *nodeRecords) checkFinishedAnswer(v *clusterview.View) error {
	for _, done := range n.finished() {
		if now, member := v.Node(done.id); member && !now.Live() {
			return &unobservedError{fmt.Sprintf("node %s is down since the roll finished it: %s", done.id, now.Why())}
		}
	}
	return nil
}

// watchFinished watches the finished nodes for a period, and fails unless they stay up. With a
// period of 0 it checks them once, even if the operator has asked for a pause.
func (r *Runner) watchFinished(ctx context.Context, period time.Duration) error {
	finished := r.records.finished()
	if len(finished) == 0 {
		return nil
	}

	watch := waitOptions{what: "the finished nodes to stay up"}
	if period > 0 {
		watch.interruptible = true
		watch.interval = min(period/10, settleInterval/2)
		r.emit(Event{Event: "note", Note: fmt.Sprintf("watching the new release on %s for %s more", plural.Count(len(finished), "node"), period)})
	}

	end := time.Now().Add(period)
	return r.await(ctx, watch, func(v *clusterview.View) (bool, string, error) {
		if err := r.records.checkNoneRestarted(v); err != nil {
			return false, "", err
		}
		if err := r.records.checkFinishedAnswer(v); err != nil {
			return false, "", err
		}

		for _, done := range finished {
			now, member := v.Node(done.id)
			isUnhealthy := member && !now.Ready() && !now.Draining
			if period > 0 && isUnhealthy {
				return false, "", &unobservedError{fmt.Sprintf("node %s is not ready: %s", done.id, now.Why())}
			}
		}

		left := time.Until(end)
		return left <= 0, left.Round(time.Second).String() + " to go", nil
	})
}

// acceptKnownRestarts is called when a paused roll is resumed. If a node restarts after the roll
// has finished it, the roll normally pauses. To prevent that for restarts that the operator knows
// about, acceptKnownRestarts records their new incarnations in the journal. It accepts every
// restart if a failed node caused the pause, and otherwise only graceful ones. A node that has
// fallen back to its old binary is rolled again.
//
// If the previous operator's process died instead of pausing, no restart is accepted.
func (r *Runner) acceptKnownRestarts(ctx context.Context) error {
	// The journal is first adapted to the present recipe, because incarnations from different probes cannot be
	// compared.
	translator := journalTranslator{plan: r.Plan, records: r.records, record: r.record, await: r.await}
	isResumed := len(r.records.ofEarlierRuns) > 0 || r.earlier.Report != nil
	if isResumed {
		if err := translator.doubtProbeWithoutWitness(ctx); err != nil {
			return err
		}
	}
	if err := translator.adoptChangedRecipe(ctx); err != nil {
		return err
	}

	// Only a pause of the run just before this one counts. A gap in the epochs means that a later run has left no report.
	pause := r.earlier.Report
	if pause == nil || pause.Epoch+1 != r.Roll.Epoch {
		return nil
	}
	for _, id := range r.records.stoppedNodes() {
		e := r.records.entryOf(id)
		if pause.FailedNode == "" && !r.stoppedGracefully(ctx, id, e.data.After) {
			continue
		}
		if err := r.acceptRestart(ctx, id, e); err != nil {
			return err
		}
	}
	return nil
}

func (r *Runner) acceptRestart(ctx context.Context, id string, e journalEntry) error {
	if r.runsTrials() {
		if binaries, err := r.programs(ctx, id); err == nil && binaries.Running.SHA256 != r.Plan.Options.TargetOf(id).Binary {
			return r.record(ctx, id, StateCheck, nodeData{}, "it runs its old binary, and is upgraded again")
		}
	}
	if e.state != StateDone {
		return nil // awaitRecovery deals with a node that is not done yet.
	}

	incarnation := e.data.After
	err := r.await(ctx, waitOptions{
		what:          "node " + id + " to answer",
		node:          id,
		interruptible: true,
	}, func(v *clusterview.View) (bool, string, error) {
		now, member := v.Node(id)
		switch {
		case !member: // The check "members" reports a missing node.
			return true, "", nil
		case !now.Live():
			return false, "", &unobservedError{now.Why()}
		}
		incarnation = now.Incarnation
		return true, "", r.checkRelease(ctx, id, now.Version)
	})

	if err != nil || incarnation == e.data.After {
		return err
	}
	e.data.After = incarnation
	return r.record(ctx, id, StateDone, e.data, "it has restarted since, and is "+incarnation)
}

// stoppedGracefully reports whether the given incarnation was the node's previous one, and stopped
// gracefully. Only a graceful stop passes the request counts on to the next incarnation, so their
// presence is the proof.
func (r *Runner) stoppedGracefully(ctx context.Context, id, incarnation string) bool {
	ctx, cancel := context.WithTimeout(ctx, NodeTimeout)
	defer cancel()
	counts, err := r.System.Requests(ctx, id)
	return err == nil && counts.Before != nil && counts.Before.Incarnation.String() == incarnation
}

// Each node is judged by the checks before the next stop. Nothing follows the last node, so a roll takes one more look
// before it says that it is done.

// lookAtWholeCluster waits until each node that the roll has touched would be allowed to stop again.
func (r *Runner) lookAtWholeCluster(ctx context.Context) error {
	// A rollback is the way out of a failure, and has to end even if nodes stay down.
	if len(r.records.finished()) == 0 || r.Plan.Options.GoesBack() {
		return nil
	}

	var blocked []checks.Check
	wait := waitOptions{what: "the cluster to be as healthy as before", judgesStop: true, catchUps: newCatchUpWatcher(anyNode)}
	err := r.await(ctx, wait, func(v *clusterview.View) (bool, string, error) {
		if err := r.records.checkNoneRestarted(v); err != nil {
			return false, "", err
		}

		blocked = r.blockedAfterRoll(ctx, v)
		if len(blocked) == 0 {
			return true, "", nil
		}
		if stopErr := r.checkStop(ctx); stopErr != nil {
			return false, "", stopErr
		}
		return false, blocked[0].Name + ": " + blocked[0].Detail, nil
	})

	if trouble, pauses := errors.AsType[*TroubleError](err); pauses && trouble.Hint == "" && len(blocked) > 0 {
		trouble.Why = fmt.Sprintf("all nodes have had their turn, but the check %s fails now: %s", blocked[0].Name, blocked[0].Detail)
		trouble.Hint = "`tidal status` shows more. Mend the cluster, and `tidal roll resume` looks again; or end the roll with `tidal roll abort`"
	}
	return err
}

// blockedAfterRoll returns the checks that would forbid another stop of a finished node.
//
// A node that did not serve when the plan was made only has to be ready. Its restart was a repair, and the operator may
// have further nodes to repair.
func (r *Runner) blockedAfterRoll(ctx context.Context, v *clusterview.View) []checks.Check {
	// These checks concern the work of other operators, or have been judged already.
	unrelatedChecks := []string{checks.Members, checks.Claims, checks.Moves, checks.Refused}
	isUnrelated := func(check checks.Check) bool { return slices.Contains(unrelatedChecks, check.Name) }

	var routineNodes []clusterview.Node
	for _, done := range r.records.finished() {
		node, isMember := v.Node(done.id)
		if !isMember {
			continue
		}
		if !node.Ready() {
			return []checks.Check{{Name: checks.Budget, Level: checks.Block, Detail: fmt.Sprintf("node %s is not ready: %s", node.ID, node.Why())}}
		}
		if !r.Plan.PlannedNode(node.ID).Ready {
			continue
		}

		routineNodes = append(routineNodes, *node)
		results := checks.BeforeStop(v, r.question([]string{node.ID}))
		if blocked := slices.DeleteFunc(checks.Blocked(results), isUnrelated); len(blocked) > 0 {
			return blocked
		}
	}
	if len(routineNodes) == 0 {
		return nil
	}

	if r.capabilities.CheckDamage != nil {
		return checks.Blocked([]checks.Check{r.capabilities.CheckDamage(ctx, r.Plan, routineNodes)})
	}
	if r.Safe != nil {
		return checks.Blocked([]checks.Check{r.Safe(ctx, routineNodes)})
	}
	return nil
}
