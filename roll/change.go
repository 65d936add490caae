package roll

import (
	"context"
	"errors"
	"fmt"
)

// Change is something that a roll brings to each node, such as new certificates. A node may be able
// to take it while it runs. Otherwise the roll restarts the node with all its usual checks, and the
// hooks Runner.Before and Runner.After put the change in place and confirm it.
type Change interface {
	// ApplyLive changes a running node. It returns false if the node needs a restart instead.
	ApplyLive(ctx context.Context, node string) (applied bool, err error)
	// Undo is called before a problem at a node pauses the roll. It describes what it has done, or
	// returns "" if it has left the node alone. After an undo, a resumed roll begins the node anew.
	Undo(ctx context.Context, node string, wasStopped bool) string
}

// workOnNode restarts a node, or brings the roll's Change to it.
func (r *Runner) workOnNode(ctx context.Context, id string, batch []string) error {
	if r.Change == nil {
		return r.rollNodeDespiteCrashes(ctx, id, batch)
	}
	err := r.applyChange(ctx, id, batch)
	trouble, pauses := errors.AsType[*TroubleError](err)
	if !pauses || ctx.Err() != nil {
		return err
	}
	outcome := r.Change.Undo(ctx, id, r.entryOf(id).state.stopped())
	if outcome == "" {
		return err
	}
	trouble.Why += "; " + outcome
	trouble.Hint = fmt.Sprintf("the node's log may show the cause; fix it, then run the command again, "+
		"or end the roll with `tidal roll abort --cluster %s`", Verbatim([]string{r.Plan.Cluster}))
	return errors.Join(err, r.record(ctx, id, StateCheck, nodeData{}, outcome))
}

func (r *Runner) applyChange(ctx context.Context, id string, batch []string) error {
	if r.entryOf(id).state.stopped() || r.drainedEarlier(id) {
		return r.rollNode(ctx, id, batch)
	}
	if c := r.Plan.traits().checkRefused(r.question(batch)); c.Level == Block {
		return &TroubleError{Why: c.Detail}
	}
	if err := r.record(ctx, id, StateCheck, nodeData{}, ""); err != nil {
		return err
	}
	applied, err := r.Change.ApplyLive(ctx, id)
	if err != nil {
		return &TroubleError{Node: id, Why: err.Error()}
	}
	if !applied {
		return r.rollNode(ctx, id, batch)
	}
	return r.record(ctx, id, StateDone, nodeData{LeftRunning: true}, "without a restart")
}
