package roll

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"tidal/node/api"
	"tidal/roll/clusterview"
)

// switchOver is the work of a roll that only moves a leadership. Each leader passes the checks before a stop, and hands
// over as it would for one. A resumed roll repeats these steps, which do nothing for a node that no longer leads.
func (r *Runner) switchOver(ctx context.Context) error {
	formers := r.records.remaining()
	for _, id := range formers {
		if err := r.checkAndHandOver(ctx, id); err != nil {
			return err
		}
	}

	if err := r.awaitNewRoles(ctx); err != nil {
		return err
	}

	for _, id := range formers {
		if err := r.record(ctx, id, StateDone, nodeData{LeftRunning: true}, ""); err != nil {
			return err
		}
	}
	return nil
}

func (r *Runner) checkAndHandOver(ctx context.Context, id string) error {
	_, err := r.checkNode(ctx, id, []string{id})
	if err != nil {
		return err
	}
	if err = r.checkStop(ctx); err != nil {
		return err
	}
	if err = r.record(ctx, id, StateDrain, nodeData{}, ""); err != nil {
		return err
	}

	// A failure is not repeated by itself, because each attempt may make clients wait.
	switch err = r.capabilities.SwitchOver(ctx, id, r.Plan.Options.Switchover.To, r.Hold()); {
	case api.CodeOf(err) == api.CodeStaleEpoch:
		return ErrTaken
	case isTrouble(err):
		return err
	case err != nil:
		return &TroubleError{
			Node: id,
			Why:  fmt.Sprintf("the handover of node %s has failed: %v", id, err),
			Hint: "`tidal status` shows who leads; `tidal roll resume` tries again, and `tidal roll abort` ends the switchover",
		}
	}
	return r.record(ctx, id, StateHandedOver, nodeData{}, "")
}

// awaitNewRoles waits until the chosen node leads, and all nodes that served in the plan do so again.
func (r *Runner) awaitNewRoles(ctx context.Context) error {
	successor := r.Plan.Options.Switchover.To

	wait := waitOptions{what: "the nodes to serve in their new roles", interruptible: true}
	err := r.await(ctx, wait, func(v *clusterview.View) (bool, string, error) {
		if successor != "" {
			if other := r.electedInstead(v); other != "" {
				return false, "", &TroubleError{Node: successor, Why: fmt.Sprintf("node %s has not taken over, and node %s leads instead", successor, other)}
			}
			if fault := checkLeadsIn(v, successor); fault != nil {
				return false, "", &unobservedError{fmt.Sprintf("node %s: %v", successor, fault)}
			}
		}

		for _, planned := range r.Plan.Nodes {
			if n, isMember := v.Node(planned.Node); isMember && planned.Ready && !n.Ready() {
				return false, "", &unobservedError{fmt.Sprintf("node %s: %s", n.ID, n.Why())}
			}
		}
		return true, "", nil
	})

	if trouble, pauses := errors.AsType[*TroubleError](err); pauses {
		trouble.Hint = "`tidal status` and that node's log show more. Once the chosen node leads and all serve, `tidal roll resume` " +
			"ends this switchover; otherwise end it with `tidal roll abort`, and start another"
	}
	if err == nil && successor != "" {
		r.emit(Event{Event: "note", Node: successor, Note: "it leads and serves"})
	}
	return err
}

// electedInstead returns the third node that leads the chosen node's group, or "". No wait would change that.
func (r *Runner) electedInstead(v *clusterview.View) string {
	chosen, isMember := v.Node(r.Plan.Options.Switchover.To)
	if !isMember || chosen.Role == clusterview.RoleLeader {
		return ""
	}

	for i := range v.Nodes {
		n := &v.Nodes[i]
		isThird := n.Group == chosen.Group && !slices.Contains(r.Plan.Rolled(), n.ID)
		if isThird && n.Role == clusterview.RoleLeader && n.Ready() {
			return n.ID
		}
	}
	return ""
}
