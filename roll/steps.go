package roll

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"tidal/node/api"
	"tidal/node/unstable/sleep"
)

// rollNode takes a node from its current state to done.
func (r *Runner) rollNode(ctx context.Context, id string, batch []string) error {
	e := r.entryOf(id)
	stopped := e.state.stopped()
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
	return r.awaitRecovery(ctx, id, e.data)
}

// retryError sends a node back to StateCheck.
type retryError struct{ why string }

// Error implements error.
func (e *retryError) Error() string { return e.why + ": it is checked again" }

// stopNode drains a node and initiates its restart. It starts over after a *retryError, such as an
// expired claim.
func (r *Runner) stopNode(ctx context.Context, id string, batch []string) (entry, error) {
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
	return entry{}, &TroubleError{Node: id, Why: fmt.Sprintf("node %s was not stopped in %d attempts; the last time: %s", id, maxAttempts, retry.why), byCrash: true}
}

// tryStop makes one attempt to check, drain and restart a node.
func (r *Runner) tryStop(ctx context.Context, id string, batch []string) (entry, error) {
	e := entry{}
	if err := r.record(ctx, id, StateCheck, e.data, ""); err != nil {
		return e, err
	}
	at, err := r.awaitGate(ctx, id, batch, r.mustAnswer(id))
	if err != nil && r.drainedEarlier(id) {
		return e, r.blameDrain(ctx, id, err)
	} else if err != nil {
		return e, err
	}
	if r.isBackAlready(ctx, &at) {
		r.stopRenewing(id)
		e.data.After = at.Incarnation
		r.emit(Event{Event: "note", Node: id, Note: "it runs the old binary already, and needs no restart"})
		return e, r.record(ctx, id, StateStarted, e.data, "it is "+at.Incarnation)
	}
	if r.Before != nil {
		if err = r.Before(ctx, id); err != nil {
			return e, &TroubleError{Node: id, Why: fmt.Sprintf("the hook before node %s: %v", id, err)}
		}
	}
	e.data.Before = at.Incarnation
	if at.Live() {
		if err = r.drain(ctx, id, e.data); err != nil {
			return e, r.blameDrain(ctx, id, err)
		}
	}
	if err = r.patch(ctx, at); err != nil {
		return e, err
	}
	// The cluster may have changed during the hook, the drain and the patch.
	if at, err = r.recheck(ctx, at, batch); err != nil && e.data.Before != "" {
		return e, r.blameDrain(ctx, id, err)
	} else if err != nil {
		return e, err
	}
	passed := time.Now()
	e.state = StateStop
	e.data.Trial = r.trialTerms()
	if err = r.record(ctx, id, StateStop, e.data, ""); err != nil {
		return e, err
	}
	return e, r.restart(ctx, at, passed, batch, e.data)
}

// restart calls the driver, and retries failures that certainly had no effect. It repeats
// checks that have become stale while the journal, the terminal or the node was blocking.
func (r *Runner) restart(ctx context.Context, at Node, passed time.Time, batch []string, d nodeData) error {
	began := time.Now()
	for {
		if time.Since(passed) > maxCheckAge {
			if _, err := r.recheck(ctx, at, batch); err != nil {
				return err
			}
			passed = time.Now()
		}
		err := r.callDriver(ctx, at)
		if failed, ok := errors.AsType[*CommandError](err); ok {
			return r.commandFailed(at, failed)
		}
		switch code := api.CodeOf(err); {
		case err == nil, code == api.CodeOutcomeUnknown:
			return nil // later views show the result
		case errors.Is(err, ErrTaken), code == api.CodeStaleEpoch:
			return ErrTaken
		case code == api.CodeClaimed:
			return &retryError{"its claim had expired"}
		case code == api.CodeCheckFailed, code == api.CodeNotFound: // the node certainly did not restart
			if lost := r.record(ctx, at.ID, StateCheck, d, "it was not restarted"); lost != nil {
				return lost
			}
			return notRestarted(at.ID, err)
		case code != api.CodeNotReady || time.Since(began) > r.Plan.Options.Stall:
			return notRestarted(at.ID, err)
		}
		if !sleep.For(ctx, 500*time.Millisecond) {
			return context.Cause(ctx)
		}
	}
}

// callDriver renews the roll's lock before the restart, since not every driver is fenced by the epoch.
func (r *Runner) callDriver(ctx context.Context, at Node) error {
	call, cancel := context.WithTimeout(ctx, 2*renewInterval)
	defer cancel()
	_, err := r.Journal.ChangeRoll(call, api.RollRenew, r.Roll.ID, api.RollChange{Epoch: r.Roll.Epoch})
	switch {
	case notHeld(err):
		return ErrTaken
	case err != nil:
		return NothingDone(err)
	}
	return r.Driver.Restart(ctx, at, r.identity())
}

// NothingDone marks an error that occurred before a driver touched the node, so that the
// runner may retry.
func NothingDone(err error) error {
	if slices.Contains([]api.Code{api.CodeStaleEpoch, api.CodeClaimed, api.CodeNotFound}, api.CodeOf(err)) {
		return err
	}
	return &api.Error{Code: api.CodeNotReady, Message: err.Error()}
}

// commandFailed records a failed restart command. Later views show whether the node restarted
// anyway, provided that its old incarnation is known.
func (r *Runner) commandFailed(at Node, failed *CommandError) error {
	if at.Incarnation == "" {
		return &TroubleError{
			Node: at.ID, Why: fmt.Sprintf("the command for node %s failed, and its previous incarnation is unknown: %v", at.ID, failed),
			Hint: "fix the command, then `tidal roll resume`, which checks the node again and restarts it",
		}
	}
	r.emit(Event{Event: "note", Node: at.ID, Note: "its command failed; checking whether it restarted anyway: " + failed.Exit()})
	r.mu.Lock()
	defer r.mu.Unlock()
	r.mu.failed[at.ID] = failed
	return nil
}

func notRestarted(id string, err error) error {
	refused := api.CodeOf(err) == api.CodeCheckFailed || api.CodeOf(err) == api.CodeNotFound
	return &TroubleError{Node: id, Why: fmt.Sprintf("node %s was not restarted: %v", id, err), byCrash: !refused}
}

// awaitGate waits until the batch passes the gate, and returns the node from that view. It also
// waits for a node that has stopped answering: the node may be serving, and be unreachable
// only from this machine.
func (r *Runner) awaitGate(ctx context.Context, id string, batch []string, answered bool) (Node, error) {
	var at Node
	var blocked []Check
	hidden := false
	err := r.await(ctx, wait{what: "the checks before node " + id, node: id, interruptible: true, judgesStop: true}, func(v *View) (bool, string, error) {
		if err := r.checkNoneRestarted(v); err != nil {
			return false, "", err
		}
		q := r.question(batch)
		if c := r.Plan.traits().checkRefused(q); c.Level == Block { // the count never falls
			return false, "", &TroubleError{Node: id, Why: c.Detail, Hint: c.Hint}
		}
		blocked = r.blockedNow(ctx, v, q, id)
		if len(blocked) > 0 {
			how := blocked[0].Name + ": " + blocked[0].Detail
			if v.othersSilent(batch) {
				return false, "", &unobservedError{how}
			}
			return false, how, nil
		}
		if err := r.checkFinishedAnswer(v); err != nil {
			return false, "", err
		}
		n, _ := v.Node(id)
		if r.Plan.Options.goesBack() && !n.Live() { // its supervisor is about to start the old binary
			return false, "", &unobservedError{fmt.Sprintf("node %s is down: %s", id, n.why())}
		}
		at, hidden = *n, answered && n.Silent != ""
		if hidden {
			return false, "", &unobservedError{fmt.Sprintf("node %s has stopped answering: %s", id, n.Silent)}
		}
		r.mu.Lock()
		defer r.mu.Unlock()
		if v.At.After(r.mu.last) {
			r.mu.last = v.At
		}
		return true, "", nil
	})
	if t, ok := errors.AsType[*TroubleError](err); ok && t.Hint == "" && len(blocked) > 0 {
		t.Why = fmt.Sprintf("check %s blocks node %s: %s", blocked[0].Name, id, blocked[0].Detail)
		t.Hint = blocked[0].Hint + "; then `tidal roll resume`"
	} else if ok && hidden && t.Node == id {
		t.Hint = "check that the node runs and is reachable from here, then `tidal roll resume`. To restart it in this state, `tidal roll abort` and start a new roll"
	}
	return at, err
}

// blockedNow returns the checks that block a node. The system is asked only once all others pass.
func (r *Runner) blockedNow(ctx context.Context, v *View, q Question, id string) []Check {
	blocked := Blocked(Checks(v, q))
	if n, ok := v.Node(id); ok && len(blocked) == 0 && r.Safe != nil {
		return Blocked([]Check{r.Safe(ctx, []Node{*n})})
	}
	return blocked
}

// recheck repeats the checks, and requires the same incarnation as before.
func (r *Runner) recheck(ctx context.Context, was Node, batch []string) (Node, error) {
	at, err := r.awaitGate(ctx, was.ID, batch, was.Live())
	if err == nil && at.Incarnation != was.Incarnation {
		err = &retryError{"it has restarted meanwhile"}
	}
	return at, err
}

// drain claims a node's drain, and waits until the node owns nothing and no peer routes to it.
func (r *Runner) drain(ctx context.Context, id string, d nodeData) error {
	if err := r.record(ctx, id, StateClaim, d, ""); err != nil {
		return err
	}
	owned, err := r.Cluster.Drain(ctx, id, r.identity())
	switch code := api.CodeOf(err); {
	case code == api.CodeStaleEpoch:
		return ErrTaken
	case err != nil && !notYet(err):
		return &TroubleError{Node: id, Why: fmt.Sprintf("the drain of node %s cannot be claimed: %v", id, err), byCrash: true}
	}
	r.hold(id, true)
	if err = r.record(ctx, id, StateDrain, d, r.Plan.traits().drainNote(owned)); err != nil {
		return err
	}
	err = r.await(ctx, wait{what: fmt.Sprintf("node %s to hand over its work", id), node: id, interruptible: true}, func(v *View) (bool, string, error) {
		return r.drainProgress(ctx, id, v)
	})
	if err != nil {
		return err
	}
	if err = r.record(ctx, id, StateHandedOver, d, ""); err != nil {
		return err
	}
	err = r.await(ctx, wait{what: fmt.Sprintf("all nodes to know that node %s owns nothing", id), node: id, interruptible: true}, func(*View) (bool, string, error) {
		routes, blind := r.Cluster.Routes(ctx, id)
		if blind != nil {
			return false, "", &unobservedError{blind.Error()}
		}
		return len(routes) == 0, "requests are still routed there by " + strings.Join(routes, ", "), nil
	})
	if err != nil {
		return err
	}
	return r.record(ctx, id, StatePeersAcked, d, r.Plan.traits().peersAckedNote)
}

// drainProgress renews the claim and returns the progress of the hand-over.
func (r *Runner) drainProgress(ctx context.Context, id string, v *View) (done bool, how string, _ error) {
	owned, err := r.Cluster.Drain(ctx, id, r.identity())
	n, known := v.Node(id)
	switch {
	case api.CodeOf(err) == api.CodeStaleEpoch:
		return false, "", ErrTaken
	case known && n.Silent != "": // its leadership is unknown too
		return false, "", &unobservedError{n.Silent}
	case notYet(err):
		return false, err.Error(), nil
	case err != nil:
		return false, "", &unobservedError{"it does not answer: " + err.Error()}
	}
	alone := 0 // tables that no other node can own
	for i := range v.Tables {
		if t := &v.Tables[i]; len(t.Replicas) == 1 && t.on([]string{id}) {
			alone++
		}
	}
	leads := v.leads(id) && metaVoters(v) > 1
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

// awaitRestart waits for a new incarnation of the node. After a resume it returns a *retryError if
// the node is not draining, and its incarnation is unchanged or was never known: the restart
// may not have happened.
func (r *Runner) awaitRestart(ctx context.Context, id string, d *nodeData, resumed bool) error {
	err := r.await(ctx, wait{what: fmt.Sprintf("node %s to come back", id), node: id}, func(v *View) (bool, string, error) {
		n, ok := v.Node(id)
		switch {
		case !ok:
			return false, "", &TroubleError{Node: id, Why: fmt.Sprintf("node %s is no longer a member", id)}
		case resumed && d.Before == "" && !n.Draining:
			return false, "", &retryError{"its previous incarnation is unknown"}
		case resumed && r.DrainStops && n.Incarnation == "" && !n.Draining:
			return false, "", &retryError{"its drain has stopped it, and it was not started"}
		case n.Incarnation == "" && n.Silent != "":
			return false, "", &unobservedError{n.Silent}
		case n.Incarnation == "":
			return false, n.why(), nil
		case n.Incarnation == d.Before && resumed && n.Live() && !n.Draining:
			return false, "", &retryError{"it runs as before, and was not restarted"}
		case n.Incarnation == d.Before && n.Silent != "":
			return false, "", &unobservedError{fmt.Sprintf("its peers still see incarnation %s, and it does not answer: %s", d.Before, n.Silent)}
		case n.Incarnation == d.Before:
			return false, fmt.Sprintf(r.Plan.traits().oldIncarnation, d.Before, n.why()), nil
		}
		d.After = n.Incarnation
		return true, "", nil
	})
	if err == nil || !r.answersAs(ctx, id, d.Before) { // otherwise the pause releases the claim
		r.stopRenewing(id)
	}
	if t, ok := errors.AsType[*TroubleError](err); ok {
		r.mu.Lock()
		if failed := r.mu.failed[id]; failed != nil {
			t.Why += "; its command had failed: " + failed.Error()
		}
		r.mu.Unlock()
		t.Hint = "check the node's log and its supervisor; when it is back: `tidal roll resume`. No other node is restarted before that"
	}
	if err != nil {
		return err
	}
	return r.record(ctx, id, StateStarted, *d, "it is "+d.After)
}

// checkRelease fails if a restarted node runs the wrong binary or version.
func (r *Runner) checkRelease(ctx context.Context, id, version string) error {
	if want := r.Plan.Options.Binary; want != "" && r.Running != nil {
		sum, err := r.Running(ctx, id)
		if err != nil {
			return &unobservedError{"its running binary is unknown: " + err.Error()}
		}
		if sum != want {
			return &TroubleError{
				Node: id, Why: fmt.Sprintf("node %s came back with the binary %.12s (%s), and %.12s is wanted", id, sum, version, want),
				Hint:    "the node's log shows the cause; restart it with that binary, then `tidal roll resume`, or `tidal roll abort` and roll again",
				byCrash: true,
			}
		}
	}
	if want := r.Plan.Options.Version; want != "" && version == "" {
		return &unobservedError{"its version is unknown"}
	} else if want != "" && version != want {
		return &TroubleError{
			Node: id, Why: fmt.Sprintf("node %s came back with version %s, and %s is wanted", id, version, want),
			Hint: "install the right binary, restart the node and `tidal roll resume`; or `tidal roll abort` and roll again",
		}
	}
	return nil
}

// sameIncarnation returns a restarted node from the view, and fails if it has restarted again.
func sameIncarnation(v *View, id string, d nodeData) (*Node, error) {
	n, ok := v.Node(id)
	switch {
	case !ok:
		return nil, &TroubleError{Node: id, Why: fmt.Sprintf("node %s is no longer a member", id)}
	case n.Incarnation != "" && n.Incarnation != d.After:
		return nil, &TroubleError{
			Node: id, Why: fmt.Sprintf("node %s does not stay up: it came back as %s, and is %s now", id, d.After, n.Incarnation),
			Hint:    "the node's log shows why it stopped; then `tidal roll resume`",
			byCrash: true,
		}
	}
	return n, nil
}

// answering is sameIncarnation that also requires an answer from the node.
func answering(v *View, id string, d nodeData) (*Node, error) {
	n, err := sameIncarnation(v, id, d)
	if err == nil && n.Silent != "" {
		err = &unobservedError{n.Silent}
	}
	return n, err
}

// awaitRecovery waits until a restarted node has caught up, has its tables back and has settled.
func (r *Runner) awaitRecovery(ctx context.Context, id string, d nodeData) error {
	if d.After == "" { // the new incarnation is not known yet
		if err := r.awaitRestart(ctx, id, &d, false); err != nil {
			return err
		}
	}
	if err := r.undrainRestarted(ctx, id); err != nil {
		return err
	}
	runs := &rejoin{id: id, d: &d, checkRelease: func(n *Node) error { return r.checkRelease(ctx, id, n.Version) }}
	if r.resumedOn(id) {
		runs.others = maxFlaps
	}
	for _, s := range []struct {
		state State
		what  string
		is    func(v *View, n *Node) (bool, string)
		hint  string
	}{
		{StateJoined, "to have its lease and answer", runs.joined, "the node's log shows the cause; when it answers: `tidal roll resume`"},
		{StateLevel, "to be level and ready", caughtUpAndReady, "the node's /health shows the cause, and `tidal wait caught-up` waits until it has caught up; then `tidal roll resume`"},
	} {
		err := r.await(ctx, wait{what: fmt.Sprintf("node %s %s", id, s.what), node: id}, func(v *View) (bool, string, error) {
			return runs.check(v, s.is)
		})
		if t, ok := errors.AsType[*TroubleError](err); ok && t.Hint == "" {
			t.Hint = s.hint
		}
		if err != nil {
			return err
		}
		if err := r.record(ctx, id, s.state, d, ""); err != nil {
			return err
		}
	}
	if err := r.awaitOwners(ctx, id, d); err != nil {
		return err
	}
	if err := r.settle(ctx, id, d); err != nil {
		return err
	}
	if r.After != nil {
		if err := r.After(ctx, id); err != nil {
			return &TroubleError{Node: id, Why: fmt.Sprintf("the hook after node %s: %v", id, err)}
		}
	}
	return r.record(ctx, id, StateDone, d, "")
}

// rejoin follows a restarted node until it has caught up.
type rejoin struct {
	id           string
	d            *nodeData
	others       int // further incarnations that are tolerated
	checkRelease func(n *Node) error
}

// resumedOn reports whether the roll was resumed after this node's stop. The operator may then
// have just restarted the node, and the lease of the ended incarnation stays visible for
// seconds.
func (r *Runner) resumedOn(id string) bool {
	at := slices.IndexFunc(r.Roll.Nodes, func(n api.RollNode) bool { return n.Node == id })
	return at >= 0 && State(r.Roll.Nodes[at].State).stopped()
}

// check evaluates a condition on the node, and then checks its binary and version.
func (x *rejoin) check(v *View, is func(v *View, n *Node) (bool, string)) (done bool, how string, _ error) {
	if n, ok := v.Node(x.id); ok && x.others > 0 && n.Incarnation != "" && n.Incarnation != x.d.Before && n.Incarnation != x.d.After {
		x.d.After = n.Incarnation
		x.others--
	}
	n, err := answering(v, x.id, *x.d)
	if err != nil {
		return false, "", err
	}
	done, how = is(v, n) // also after a resume
	if done {
		err = x.checkRelease(n)
	}
	return done, how, err
}

// joined requires a lease and an answer. After a resume, a draining node does not count: the
// operator may be restarting it.
func (x *rejoin) joined(_ *View, n *Node) (done bool, how string) {
	if n.Draining && x.others > 0 {
		return false, "it drains"
	}
	return n.Live(), n.why()
}

func caughtUpAndReady(v *View, n *Node) (done bool, how string) {
	if !n.Ready() {
		return false, n.why()
	}
	var behind []string
	for i := range v.Tables {
		for _, r := range v.Tables[i].Replicas {
			if r.Node == n.ID && !r.Level {
				behind = append(behind, v.Tables[i].Name)
			}
		}
	}
	return len(behind) == 0, "not level in " + names(behind)
}

// awaitOwners waits until a node owns the tables whose place it is. Tables that do not return
// are no error.
func (r *Runner) awaitOwners(ctx context.Context, id string, d nodeData) error {
	away, least, since := 0, -1, time.Now()
	err := r.await(ctx, wait{what: fmt.Sprintf("node %s to take its tables back", id), node: id}, func(v *View) (bool, string, error) {
		if _, err := sameIncarnation(v, id, d); err != nil {
			return false, "", err
		}
		away = 0
		for i := range v.Tables {
			if t := &v.Tables[i]; t.Place == id && t.Owner != id {
				away++
			}
		}
		if least < 0 || away < least {
			least, since = away, time.Now()
		}
		return away == 0 || time.Since(since) > ownersStall, "it waits for " + quantity(away, "table") + " to return", nil
	})
	if err != nil {
		return err
	}
	text := r.Plan.traits().ownersBackNote
	if away > 0 {
		text = "the roll goes on, and waits no longer for " + quantity(away, "table") + " to return; other nodes serve them meanwhile"
	}
	return r.record(ctx, id, StateOwnersBack, d, text)
}

// settle waits until a node has been ready for the settle time. A loss of readiness restarts
// that time, up to maxFlaps times.
func (r *Runner) settle(ctx context.Context, id string, d nodeData) error {
	began, ready, lost := time.Now(), true, 0
	// Poll slowly: each view queries every node, and most of a roll is spent here.
	calm := min(r.Plan.Options.Settle/10, settleInterval)
	err := r.await(ctx, wait{what: fmt.Sprintf("node %s to stay ready", id), node: id, interval: calm}, func(v *View) (bool, string, error) {
		n, err := sameIncarnation(v, id, d)
		if err != nil {
			return false, "", err
		}
		if c := r.Plan.traits().checkRefused(r.question([]string{id})); c.Level == Block {
			return false, "", &TroubleError{Node: id, Why: c.Detail, Hint: c.Hint}
		}
		if !n.Ready() {
			if ready {
				lost++
			}
			began, ready = time.Now(), false
			if lost > maxFlaps {
				return false, "", &TroubleError{
					Node: id, Why: fmt.Sprintf("node %s does not stay ready: it lost readiness %d times; the last time: %s", id, lost, n.why()),
					Hint: "the node's log shows the cause; when it stays ready: `tidal roll resume`",
				}
			}
			return false, "", &unobservedError{n.why()}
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
