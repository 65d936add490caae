package roll

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"tidal/node/api"
	"tidal/node/kit/phrase"
	"tidal/node/kit/plural"
	"tidal/roll/checks"
	"tidal/roll/clusterview"
)

// failedCommandPatience is the time for which a node of another system may go on serving after its
// restart command has failed. Some commands fail although they have worked, for example if the
// restart ends their own connection, so the node gets time to begin its stop.
const failedCommandPatience = 30 * time.Second

// mayBlameCommand reports whether the failure of a node's restart command explains why the node
// still serves. A machine that reboots can take minutes to stop its services, so that command is
// never blamed early. Nor is that of a tidal node, whose drain may delay its stop.
func (r *Runner) mayBlameCommand(id string) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	rebootsMachine := r.AroundReboot != nil && !r.records.entryOf(id).data.Patch.ServiceOnly
	return r.mu.commandErrors[id] != nil && r.Plan.Kind == clusterview.KindGeneric && !rebootsMachine
}

// awaitRestart waits until the given node has a new incarnation, stores that in d.After, and records StateStarted.
//
// If resumed is set, the previous run may have ended before it restarted the node. Unless the node is draining, three
// findings then give a *retryError: the old incarnation still runs, it was never known, or the drain has ended it and
// nothing has started a new one.
func (r *Runner) awaitRestart(ctx context.Context, id string, d *nodeData, resumed bool) error {
	began := time.Now()
	hasBeenSilent := false
	err := r.await(ctx, waitOptions{what: fmt.Sprintf("node %s to come back", id), node: id}, func(v *clusterview.View) (bool, string, error) {
		n, ok := v.Node(id)
		hasBeenSilent = hasBeenSilent || (ok && !n.Live())
		keepsServing := ok && !hasBeenSilent && n.Incarnation == d.Before && time.Since(began) >= failedCommandPatience

		// A node that drains may be in the middle of the earlier run's restart, so it is not sent back to its checks.
		restartIsInDoubt := resumed && ok && !n.Draining

		switch {
		case !ok:
			return false, "", &TroubleError{Node: id, Why: fmt.Sprintf("node %s is no longer a member", id), Hint: newPlanHint(r.Plan)}
		case resumed && d.RestartIsUnproven && n.Draining:
			return false, "an earlier restart command may still be running", nil
		case restartIsInDoubt && d.Before == "":
			return false, "", &retryError{"its previous boot id is unknown"}
		case restartIsInDoubt && r.capabilities.DrainStops && n.Incarnation == "":
			return false, "", &retryError{"its drain has stopped it, and it was not started"}
		case keepsServing && r.mayBlameCommand(id):
			return false, "", &TroubleError{
				Node: id,
				Why:  fmt.Sprintf("node %s was not restarted, and its old process still serves", id),
				Hint: "mend the restart command, or its login and rights; then `tidal roll resume` checks the node again and restarts it",
			}
		case n.Incarnation == "" && n.Silent != "":
			return false, "", &unobservedError{n.Silent}
		case n.Incarnation == "":
			return false, n.Why(), nil
		case restartIsInDoubt && n.Incarnation == d.Before && n.Live():
			return false, "", &retryError{"it runs as before, and was not restarted"}
		case n.Incarnation == d.Before && n.Silent != "":
			return false, "", &unobservedError{fmt.Sprintf("its peers still see boot id %s, and it does not answer: %s", d.Before, n.Silent)}
		case n.Incarnation == d.Before:
			return false, fmt.Sprintf(traitsOf(r.Plan).oldIncarnation, d.Before, n.Why()), nil
		}

		d.After = n.Incarnation
		d.RestartIsUnproven = false
		return true, "", nil
	})

	// Stop renewing the claim, unless the wait has failed and the old incarnation still answers. In
	// that case the roll keeps the claim, so that it undrains the node when it pauses.
	if err == nil || !r.claims.answersAs(ctx, id, d.Before) {
		r.claims.stopRenewing(id)
		// Give up the companions' claims too, because a pause could not undrain nodes whose machine
		// is off.
		for _, c := range r.companionsOf(id) {
			c.runner.claims.stopRenewing(c.OtherNode)
		}
	}

	if t, ok := errors.AsType[*TroubleError](err); ok {
		r.mu.Lock()
		if failed := r.mu.commandErrors[id]; failed != nil {
			t.Why += "; its command had failed: " + failed.Error()
		}
		r.mu.Unlock()
		t.Hint = cmp.Or(t.Hint, "check the node's log and its supervisor; when it is back: `tidal roll resume`. No other node is restarted before that")
	}

	if err != nil {
		return err
	}

	// A failed command pauses the roll only after the node has recovered, so the journal keeps the failure until then.
	d.CommandFailure = r.unexcusedCommandFailure(id, d)
	return r.record(ctx, id, StateStarted, *d, "its boot id is "+d.After)
}

// checkRelease fails if a restarted node runs the wrong binary or version.
func (r *Runner) checkRelease(ctx context.Context, id, version string) error {
	target := r.Plan.Options.TargetOf(id)
	if want := target.Binary; want != "" && r.capabilities.Running != nil {
		sum, err := r.capabilities.Running(ctx, id)
		if err != nil {
			return &unobservedError{"its running binary is unknown: " + err.Error()}
		}
		if sum != want {
			return &TroubleError{
				Node:    id,
				Why:     fmt.Sprintf("node %s came back with the binary %.12s (%s), and %.12s is wanted", id, sum, version, want),
				Hint:    "the node's log shows the cause; restart it with that binary, then `tidal roll resume`, or `tidal roll abort` and roll again",
				byCrash: true,
			}
		}
	}

	want := target.Version
	if want == "" {
		return nil
	}

	// A version that is unknown is not a wrong one, so the wait goes on.
	if version == "" {
		return &unobservedError{"its version is unknown"}
	}
	if version != want {
		return &TroubleError{
			Node: id,
			Why:  fmt.Sprintf("node %s came back with version %s, and %s is wanted", id, version, want),
			Hint: "install the right binary, restart the node and `tidal roll resume`; or `tidal roll abort` and roll again",
		}
	}
	return nil
}

// sameIncarnation looks up a restarted node in v. It fails if the node is no longer a member, or
// has restarted again since it came back as d.After.
func sameIncarnation(v *clusterview.View, id string, d nodeData) (*clusterview.Node, error) {
	n, ok := v.Node(id)
	switch {
	case !ok:
		return nil, &TroubleError{Node: id, Why: fmt.Sprintf("node %s is no longer a member", id)}
	case n.Incarnation != "" && n.Incarnation != d.After:
		return nil, &TroubleError{
			Node:    id,
			Why:     fmt.Sprintf("node %s does not stay up: it came back as %s, and is %s now", id, d.After, n.Incarnation),
			Hint:    "the node's log shows why it stopped; then `tidal roll resume`",
			byCrash: true,
		}
	}
	return n, nil
}

// answeringNode is like sameIncarnation, but also fails if the node did not answer.
func answeringNode(v *clusterview.View, id string, d nodeData) (*clusterview.Node, error) {
	n, err := sameIncarnation(v, id, d)
	if err == nil && n.Silent != "" {
		err = &unobservedError{n.Silent}
	}
	return n, err
}

// awaitRecovery waits until a restarted node has caught up, has its tables back and has settled. It
// then runs the hook After, and records that the node is done.
func (r *Runner) awaitRecovery(ctx context.Context, id string, d nodeData) error {
	if d.After == "" { // the new incarnation is not known yet
		if err := r.awaitRestart(ctx, id, &d, false); err != nil {
			return err
		}
	}

	// The undrain precedes the wait for readiness, because a node that is drained may never report that it is ready.
	if err := r.claims.undrainRestarted(ctx, id); err != nil {
		return err
	}

	// The companions recover before this node settles. Those of other clusters have no settle time, and rely on this one.
	if err := forEachCompanion(r.companionsOf(id), func(c *companion) error { return c.awaitRecovery(ctx) }); err != nil {
		return err
	}

	if err := r.awaitSettled(ctx, id, &d); err != nil {
		return err
	}
	if err := r.runHookAfter(ctx, id, &d); err != nil {
		return err
	}
	r.hook.setAwaitsUndo(id, false)

	// The hook may start again what the hook before the node has stopped, so the comparison follows it.
	if err := r.comparison.awaitNothingLost(ctx, id, d); err != nil {
		return r.recordLosses(ctx, id, err)
	}

	// The pause for a failed command has waited until here, so that it leaves a node that serves.
	if d.CommandFailure != "" {
		return r.pauseForFailedCommand(ctx, id, d)
	}

	r.leadership.giveBack(ctx, id)
	r.patcher.confirmServiceRestart(ctx, id, &d.Patch)

	if d.LeftRunning {
		return r.record(ctx, id, StateDone, d, r.records.sources.leftRunningNote(id, d))
	}
	return r.record(ctx, id, StateDone, d, "")
}

// recordLosses writes the losses that a comparison has found to the journal, so that a resume can accept them. It
// returns the error of that comparison.
func (r *Runner) recordLosses(ctx context.Context, id string, err error) error {
	if _, pauses := errors.AsType[*TroubleError](err); !pauses {
		return err
	}

	entry := r.records.entryOf(id)
	return errors.Join(err, r.record(ctx, id, entry.state, entry.data, "it has not passed the comparison"))
}

// awaitSettled takes a node that has come back as d.After through the states from StateJoined to
// StateSettled.
func (r *Runner) awaitSettled(ctx context.Context, id string, d *nodeData) error {
	rejoining := &rejoin{
		id:           id,
		data:         d,
		checkRelease: func(n *clusterview.Node) error { return r.checkRelease(ctx, id, n.Version) },
	}
	if r.resumedOn(id) {
		rejoining.restartsTolerated = maxFlaps
	}

	for _, s := range []struct {
		state State
		what  string
		is    func(v *clusterview.View, n *clusterview.Node) (bool, string)
		hint  string
	}{
		{StateJoined, "to have its lease and answer", rejoining.joined, "the node's log shows the cause. If nothing starts the node, first start it yourself; when it answers: `tidal roll resume`"},
		{StateLevel, "to catch up and be ready", caughtUpAndReady, traitsOf(r.Plan).notLevelHint},
	} {
		wait := waitOptions{what: fmt.Sprintf("node %s %s", id, s.what), node: id, catchUps: newCatchUpWatcher(id)}
		err := r.await(ctx, wait, func(v *clusterview.View) (bool, string, error) {
			return rejoining.check(v, s.is)
		})
		if t, ok := errors.AsType[*TroubleError](err); ok && t.Hint == "" {
			t.Hint = s.hint
		}
		if err != nil {
			return err
		}

		if err := r.record(ctx, id, s.state, *d, ""); err != nil {
			return err
		}
	}

	if err := r.awaitOwners(ctx, id, *d); err != nil {
		return err
	}
	return r.settle(ctx, id, *d)
}

// rejoin follows a restarted node until it has caught up.
type rejoin struct {
	id   string
	data *nodeData
	// restartsTolerated is the number of further restarts that do not count as a failure.
	restartsTolerated int
	checkRelease      func(n *clusterview.Node) error
}

// resumedOn reports whether the roll had already stopped the given node when it was resumed. In
// that case the node's incarnation may change once more without a crash: the operator may have just
// restarted the node by hand, and the previous incarnation's lease stays visible for some seconds.
func (r *Runner) resumedOn(id string) bool {
	at := slices.IndexFunc(r.Roll.Nodes, func(n api.RollNode) bool { return n.Node == id })
	return at >= 0 && State(r.Roll.Nodes[at].State).stopped()
}

// check reports whether the node meets the given condition in v, and returns the condition's status
// text. Once the condition is met, it also checks the node's binary and version. It fails if the
// node has restarted more often than is tolerated.
func (x *rejoin) check(v *clusterview.View, is func(v *clusterview.View, n *clusterview.Node) (bool, string)) (done bool, how string, _ error) {
	if n, ok := v.Node(x.id); ok && n.Incarnation != "" {
		restartedAgain := n.Incarnation != x.data.Before && n.Incarnation != x.data.After
		if restartedAgain && x.restartsTolerated > 0 {
			x.data.After = n.Incarnation
			x.restartsTolerated--
		}
	}
	n, err := answeringNode(v, x.id, *x.data)
	if err != nil {
		return false, "", err
	}
	// The release is checked here so that a resumed roll checks it too.
	done, how = is(v, n)
	if done {
		err = x.checkRelease(n)
	}
	return done, how, err
}

// joined reports whether node n has a lease and answers. After a resume, a draining node does not
// count as joined, because the operator may be restarting it.
func (x *rejoin) joined(_ *clusterview.View, n *clusterview.Node) (done bool, how string) {
	if n.Draining && x.restartsTolerated > 0 {
		return false, "it drains"
	}
	return n.Live(), n.Why()
}

func caughtUpAndReady(v *clusterview.View, n *clusterview.Node) (done bool, how string) {
	if !n.Ready() {
		return false, n.Why()
	}
	var behind []string
	for i := range v.Tables {
		for _, r := range v.Tables[i].Replicas {
			if r.Node == n.ID && !r.Level {
				behind = append(behind, v.Tables[i].Name)
			}
		}
	}
	return len(behind) == 0, "it has not caught up in " + phrase.FirstNames(behind)
}

// awaitOwners waits until the given node owns all tables for which it is the preferred owner. If
// ownersStall passes without a table returning to the node, the wait ends without an error.
func (r *Runner) awaitOwners(ctx context.Context, id string, d nodeData) error {
	away := 0
	least := -1
	since := time.Now()
	err := r.await(ctx, waitOptions{what: fmt.Sprintf("node %s to take its tables back", id), node: id}, func(v *clusterview.View) (bool, string, error) {
		if _, err := sameIncarnation(v, id, d); err != nil {
			return false, "", err
		}

		away = 0
		for i := range v.Tables {
			if t := &v.Tables[i]; t.Place == id && t.Owner != id {
				away++
			}
		}

		// Only a new minimum restarts the clock, so tables that move back and forth cannot prolong the wait.
		if least < 0 || away < least {
			least = away
			since = time.Now()
		}
		return away == 0 || time.Since(since) > ownersStall, "it waits for " + plural.Count(away, "table") + " to return", nil
	})
	if err != nil {
		return err
	}

	text := traitsOf(r.Plan).ownersBackNote
	if away > 0 {
		text = "it is ready; " + plural.Count(away, "table") + " will move back later"
	}
	return r.record(ctx, id, StateOwnersBack, d, text)
}

// settle waits until the given node has been ready for Options.Settle without a break. The time
// starts again whenever the node loses its readiness, and settle fails if that happens more than
// maxFlaps times.
func (r *Runner) settle(ctx context.Context, id string, d nodeData) error {
	began := time.Now()
	ready := true
	lost := 0

	// Poll slowly: each view queries every node, and most of a roll is spent here.
	interval := min(r.Plan.Options.Settle/10, settleInterval)
	err := r.await(ctx, waitOptions{
		what:     fmt.Sprintf("node %s to stay ready", id),
		node:     id,
		interval: interval,
	}, func(v *clusterview.View) (bool, string, error) {
		n, err := sameIncarnation(v, id, d)
		if err != nil {
			return false, "", err
		}

		// The count of refusals never falls, so the roll pauses at once instead of waiting for the node to settle.
		if c := checks.Refusals(r.question([]string{id})); c.Level == checks.Block {
			return false, "", &TroubleError{Node: id, Why: c.Detail, Hint: c.Hint}
		}

		if !n.Ready() {
			// Several views in a row without readiness count as one loss.
			if ready {
				lost++
			}
			began = time.Now()
			ready = false
			if lost > maxFlaps {
				return false, "", &TroubleError{
					Node: id,
					Why:  fmt.Sprintf("node %s does not stay ready: it lost readiness %d times; the last time: %s", id, lost, n.Why()),
					Hint: "the node's log shows the cause; when it stays ready: `tidal roll resume`",
				}
			}
			return false, "", &unobservedError{n.Why()}
		}

		ready = true
		left := r.Plan.Options.Settle - time.Since(began)
		how := left.Round(time.Second).String() + " to go"
		if lost > 0 {
			how += fmt.Sprintf("; it was not ready %d times meanwhile", lost)
		}
		return left <= 0, how, nil
	})
	if err != nil {
		return err
	}
	return r.record(ctx, id, StateSettled, d, "")
}
