package roll

import (
	"context"
	"fmt"
	"time"

	"tidal/node/kit/plural"
)

// checkNoneRestarted fails if a node has restarted again after the roll finished it. The roll may
// have caused that crash, so it must not go on to further nodes.
func (n *nodeRecords) checkNoneRestarted(v *View) error {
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
func (n *nodeRecords) checkFinishedAnswer(v *View) error {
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
	return r.await(ctx, watch, func(v *View) (bool, string, error) {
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
	translator := journalTranslator{plan: r.Plan, records: r.records, record: r.record, await: r.await}
	isResumed := len(r.records.ofEarlierRuns) > 0 || r.earlier.report != nil
	if isResumed {
		if err := translator.doubtProbeWithoutWitness(ctx); err != nil {
			return err
		}
	}
	if err := translator.adoptChangedRecipe(ctx); err != nil {
		return err
	}

	pause := r.earlier.report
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
	}, func(v *View) (bool, string, error) {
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
