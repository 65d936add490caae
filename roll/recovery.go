package roll

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"tidal/node/api"
	"tidal/node/unstable/plural"
)

// awaitRestart waits for a new incarnation of the node. After a resume it returns a *retryError if
// the node is not draining, and its incarnation is unchanged or was never known: the restart
// may not have happened.
func (r *Runner) awaitRestart(ctx context.Context, id string, d *nodeData, resumed bool) error {
	err := r.await(ctx, waitOptions{what: fmt.Sprintf("node %s to come back", id), node: id}, func(v *View) (bool, string, error) {
		n, ok := v.Node(id)
		restartIsInDoubt := resumed && ok && !n.Draining
		switch {
		case !ok:
			return false, "", &TroubleError{Node: id, Why: fmt.Sprintf("node %s is no longer a member", id)}
		case restartIsInDoubt && d.Before == "":
			return false, "", &retryError{"its previous incarnation is unknown"}
		case restartIsInDoubt && r.DrainStops && n.Incarnation == "":
			return false, "", &retryError{"its drain has stopped it, and it was not started"}
		case n.Incarnation == "" && n.Silent != "":
			return false, "", &unobservedError{n.Silent}
		case n.Incarnation == "":
			return false, n.why(), nil
		case restartIsInDoubt && n.Incarnation == d.Before && n.Live():
			return false, "", &retryError{"it runs as before, and was not restarted"}
		case n.Incarnation == d.Before && n.Silent != "":
			return false, "", &unobservedError{fmt.Sprintf("its peers still see incarnation %s, and it does not answer: %s", d.Before, n.Silent)}
		case n.Incarnation == d.Before:
			return false, fmt.Sprintf(r.Plan.traits().oldIncarnation, d.Before, n.why()), nil
		}
		d.After = n.Incarnation
		return true, "", nil
	})
	// If the old incarnation still answers, keep its claim, so that the pause undrains it.
	if err == nil || !r.answersAs(ctx, id, d.Before) {
		r.stopRenewing(id)
		for _, c := range r.companionsOf(id) { // A pause cannot undrain the nodes of a machine that is off.
			c.runner.stopRenewing(c.OtherNode)
		}
	}
	if t, ok := errors.AsType[*TroubleError](err); ok {
		r.mu.Lock()
		if failed := r.mu.commandErrors[id]; failed != nil {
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
				Node:    id,
				Why:     fmt.Sprintf("node %s came back with the binary %.12s (%s), and %.12s is wanted", id, sum, version, want),
				Hint:    "the node's log shows the cause; restart it with that binary, then `tidal roll resume`, or `tidal roll abort` and roll again",
				byCrash: true,
			}
		}
	}
	want := r.Plan.Options.Version
	if want == "" {
		return nil
	}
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

// sameIncarnation returns a restarted node from the view, and fails if it has restarted again.
func sameIncarnation(v *View, id string, d nodeData) (*Node, error) {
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
func answeringNode(v *View, id string, d nodeData) (*Node, error) {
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
	if err := forEachCompanion(r.companionsOf(id), func(c *companion) error { return c.awaitRecovery(ctx) }); err != nil {
		return err
	}
	rejoining := &rejoin{
		id:           id,
		data:         &d,
		checkRelease: func(n *Node) error { return r.checkRelease(ctx, id, n.Version) },
	}
	if r.resumedOn(id) {
		rejoining.restartsTolerated = maxFlaps
	}
	for _, s := range []struct {
		state State
		what  string
		is    func(v *View, n *Node) (bool, string)
		hint  string
	}{
		{StateJoined, "to have its lease and answer", rejoining.joined, "the node's log shows the cause; when it answers: `tidal roll resume`"},
		{StateLevel, "to be level and ready", caughtUpAndReady, "the node's /health shows the cause, and `tidal wait caught-up` waits until it has caught up; then `tidal roll resume`"},
	} {
		err := r.await(ctx, waitOptions{what: fmt.Sprintf("node %s %s", id, s.what), node: id}, func(v *View) (bool, string, error) {
			return rejoining.check(v, s.is)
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
	if d.LeftRunning {
		return r.record(ctx, id, StateDone, d, notNeededNote)
	}
	return r.record(ctx, id, StateDone, d, "")
}

// rejoin follows a restarted node until it has caught up.
type rejoin struct {
	id   string
	data *nodeData
	// restartsTolerated is the number of further restarts that do not count as a failure.
	restartsTolerated int
	checkRelease      func(n *Node) error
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

// joined requires a lease and an answer. After a resume, a draining node does not count: the
// operator may be restarting it.
func (x *rejoin) joined(_ *View, n *Node) (done bool, how string) {
	if n.Draining && x.restartsTolerated > 0 {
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

// awaitOwners waits until a node owns the tables for which it is the preferred owner. If no table
// returns for the time ownersStall, the roll goes on without an error.
func (r *Runner) awaitOwners(ctx context.Context, id string, d nodeData) error {
	away := 0
	least := -1
	since := time.Now()
	err := r.await(ctx, waitOptions{what: fmt.Sprintf("node %s to take its tables back", id), node: id}, func(v *View) (bool, string, error) {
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
			least = away
			since = time.Now()
		}
		return away == 0 || time.Since(since) > ownersStall, "it waits for " + plural.Count(away, "table") + " to return", nil
	})
	if err != nil {
		return err
	}
	text := r.Plan.traits().ownersBackNote
	if away > 0 {
		text = "the roll goes on, and waits no longer for " + plural.Count(away, "table") + " to return; other nodes serve them meanwhile"
	}
	return r.record(ctx, id, StateOwnersBack, d, text)
}

// settle waits until a node has been ready for the settle time. A loss of readiness restarts
// that time, up to maxFlaps times.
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
	}, func(v *View) (bool, string, error) {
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
			began = time.Now()
			ready = false
			if lost > maxFlaps {
				return false, "", &TroubleError{
					Node: id,
					Why:  fmt.Sprintf("node %s does not stay ready: it lost readiness %d times; the last time: %s", id, lost, n.why()),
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
