package roll

import (
	"context"
	"errors"
	"fmt"
	"slices"
)

// mustAnswer reports whether the given node has to answer before it may be restarted. It has to if
// it answered when the plan was made, because a node that has gone silent since then may still be
// serving clients. The exception is a node that an earlier run has drained with a command that ends
// its process.
func (r *Runner) mustAnswer(id string) bool {
	stoppedByDrain := r.capabilities.DrainStops && r.records.drainedEarlier(id)
	return r.Plan.answered(id) && !stoppedByDrain
}

// blameDrain returns err. If err pauses the roll, and the given node no longer answers after its
// drain command, blameDrain first adds to err that this command may have stopped the node.
func (r *Runner) blameDrain(ctx context.Context, id string, err error) error {
	t, paused := errors.AsType[*TroubleError](err)
	drains := slices.ContainsFunc(r.Plan.Commands, func(c PlannedCommand) bool { return c.Node == id && c.What == "drain" })
	if !paused || !drains || r.capabilities.DrainStops {
		return err
	}
	if v, viewErr := r.System.View(ctx); viewErr == nil {
		if n, ok := v.Node(id); ok && n.Silent != "" {
			t.Why = fmt.Sprintf("node %s does not answer since its drain, which may have stopped it: %s", id, t.Why)
			t.Hint = "if the drain command ends the process, set drain_stops = true, and `tidal roll resume` starts the node; " +
				"otherwise check that it runs and is reachable from here"
		}
	}
	return err
}
