package roll

import (
	"context"
	"errors"
	"fmt"
)

// runHookAfter runs the hook After for a node that has settled.
//
// An operator's hook may restart that node once more, for example after it has installed an
// extension. The new process must then catch up and settle like the first, before another node
// stops. Its incarnation replaces d.After, so that the roll does not later take it for a crash.
func (r *Runner) runHookAfter(ctx context.Context, id string, d *nodeData) error {
	var err error
	if r.Change != nil {
		err = r.Change.AfterRestart(ctx, id)
	}
	if err == nil && r.After != nil {
		err = r.After(ctx, id)
	}
	if err != nil {
		return &TroubleError{Node: id, Why: fmt.Sprintf("the hook after node %s: %v", id, err)}
	}

	// The confirmation of a change restarts nothing.
	if r.After == nil {
		return nil
	}
	incarnation, err := r.awaitAnswerAfterHook(ctx, id)
	if err != nil || incarnation == d.After {
		return err
	}

	d.After = incarnation
	d.LeftRunning = false
	note := "it has restarted during the hook, and is " + incarnation + "; the roll's count may lack requests that this has failed"
	if err = r.record(ctx, id, StateStarted, *d, note); err != nil {
		return err
	}
	return r.awaitSettled(ctx, id, d)
}

// awaitAnswerAfterHook waits until a node answers, and returns its incarnation.
func (r *Runner) awaitAnswerAfterHook(ctx context.Context, id string) (incarnation string, err error) {
	wait := waitOptions{what: fmt.Sprintf("node %s to answer after the hook", id), node: id}
	err = r.await(ctx, wait, func(v *View) (bool, string, error) {
		n, isMember := v.Node(id)
		switch {
		case !isMember:
			return false, "", &TroubleError{Node: id, Why: fmt.Sprintf("node %s is no longer a member", id)}
		case !n.Live():
			return false, "", &unobservedError{n.Why()}
		}
		incarnation = n.Incarnation
		return true, "", nil
	})

	if trouble, pauses := errors.AsType[*TroubleError](err); pauses && trouble.Hint == "" {
		trouble.Hint = "check whether the hook has stopped the node; when it answers: `tidal roll resume`, which runs the hook again"
	}
	return incarnation, err
}
