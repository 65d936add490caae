package roll

import (
	"context"
	"errors"
	"fmt"

	"tidal/node/kit/shelltext"
	"tidal/roll/checks"
)

// Change is something that a roll applies to each node, such as new certificates. A node may be
// able to apply the change while it runs. If it cannot, the roll restarts the node with all the
// usual checks.
type Change interface {
	// ApplyLive changes a running node. It returns false if the node needs a restart instead.
	ApplyLive(ctx context.Context, node string) (applied bool, err error)
	// BeforeRestart puts the change in place for a node that needs a restart. It follows the operator's hook Before.
	BeforeRestart(ctx context.Context, node string) error
	// AfterRestart confirms the change once that node has settled. It precedes the operator's hook After.
	AfterRestart(ctx context.Context, node string) error
	// RepairsProbes reports whether the probes and the canary may fail until the change is applied.
	RepairsProbes() bool
	// Undo is called when a problem at node is about to pause the roll, and may revert the change
	// there. wasStopped says whether the roll had begun to restart the node. Undo returns a
	// description of what it did, or "" if it left the node alone. After an undo, a resumed roll
	// repeats all steps for the node.
	Undo(ctx context.Context, node string, wasStopped bool) string
}

// workOnNode restarts the given node, or applies r.Change to it if that is set.
func (r *Runner) workOnNode(ctx context.Context, id string, batch []string) error {
	if r.Change == nil {
		return r.rollNodeDespiteCrashes(ctx, id, batch)
	}

	err := r.applyChange(ctx, id, batch)
	trouble, pauses := errors.AsType[*TroubleError](err)
	if !pauses || ctx.Err() != nil {
		return err
	}

	outcome := r.Change.Undo(ctx, id, r.records.entryOf(id).state.stopped())
	if outcome == "" {
		return err
	}

	// The change was taken back, so the node returns to its first state, from which a resume repeats all its steps.
	trouble.Why += "; " + outcome
	trouble.Hint = fmt.Sprintf("the node's log may show the cause; fix it, then run the command again, "+
		"or end the roll with `tidal roll abort --cluster %s`", shelltext.Join([]string{r.Plan.Cluster}))
	return errors.Join(err, r.record(ctx, id, StateCheck, nodeData{}, outcome))
}

func (r *Runner) applyChange(ctx context.Context, id string, batch []string) error {
	// A node whose drain or restart has begun must finish that, and gets no attempt at a live change.
	if r.records.entryOf(id).state.stopped() || r.records.drainedEarlier(id) {
		return r.rollNode(ctx, id, batch)
	}

	// A live change stops no node, so of all the checks it needs only the limit of refusals.
	if c := checks.Refusals(r.question(batch)); c.Level == checks.Block {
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
