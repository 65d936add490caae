package roll

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"tidal/roll/checkname"
)

// Each node is judged by the checks before the next stop. Nothing follows the last node, so a roll takes one more look
// before it says that it is done.

// lookAtWholeCluster waits until each node that the roll has touched would be allowed to stop again.
func (r *Runner) lookAtWholeCluster(ctx context.Context) error {
	// A rollback is the way out of a failure, and has to end even if nodes stay down.
	if len(r.records.finished()) == 0 || r.Plan.Options.goesBack() {
		return nil
	}

	var blocked []Check
	wait := waitOptions{what: "the cluster to be as healthy as before", judgesStop: true, catchUps: newCatchUpWatcher(anyNode)}
	err := r.await(ctx, wait, func(v *View) (bool, string, error) {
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
func (r *Runner) blockedAfterRoll(ctx context.Context, v *View) []Check {
	// These checks concern the work of other operators, or have been judged already.
	unrelatedChecks := []string{checkname.Members, checkname.Claims, checkname.Moves, checkname.Refused}
	isUnrelated := func(check Check) bool { return slices.Contains(unrelatedChecks, check.Name) }

	var routineNodes []Node
	for _, done := range r.records.finished() {
		node, isMember := v.Node(done.id)
		if !isMember {
			continue
		}
		if !node.Ready() {
			return []Check{{Name: checkname.Budget, Level: Block, Detail: fmt.Sprintf("node %s is not ready: %s", node.ID, node.Why())}}
		}
		if !r.Plan.plannedNode(node.ID).Ready {
			continue
		}

		routineNodes = append(routineNodes, *node)
		checks := Checks(v, r.question([]string{node.ID}))
		if blocked := slices.DeleteFunc(Blocked(checks), isUnrelated); len(blocked) > 0 {
			return blocked
		}
	}
	if len(routineNodes) == 0 {
		return nil
	}

	if r.capabilities.CheckDamage != nil {
		return Blocked([]Check{r.capabilities.CheckDamage(ctx, r.Plan, routineNodes)})
	}
	if r.Safe != nil {
		return Blocked([]Check{r.Safe(ctx, routineNodes)})
	}
	return nil
}
