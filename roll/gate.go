package roll

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"tidal/node/rules/quorum"
	"tidal/roll/checks"
	"tidal/roll/clusterview"
	"tidal/roll/plans"
	"tidal/roll/profile/systems"
)

// This file asks before each stop whether the nodes may go down. blockedNow lists all that has a say.

// awaitGate waits until the checks allow the nodes in batch to stop, and returns the given node
// from the view that passed them. answered says that this node has answered earlier. If it is
// silent now, awaitGate also waits for it to answer again, because it may still be serving clients
// and be unreachable only from this machine.
func (r *Runner) awaitGate(ctx context.Context, id string, batch []string, answered bool) (clusterview.Node, error) {
	var node clusterview.Node
	var blocked []checks.Check
	var probation quorum.Probation
	stoppedAnswering := false

	err := r.await(ctx, waitOptions{
		what:          "the checks before node " + id,
		node:          id,
		interruptible: true,
		judgesStop:    true,
		catchUps:      newCatchUpWatcher(anyNode),
	}, func(v *clusterview.View) (bool, string, error) {
		if err := r.records.checkNoneRestarted(v); err != nil {
			return false, "", err
		}

		q := r.question(batch)
		// The count of refusals never falls, so pause at once instead of waiting.
		if c := checks.Refusals(q); c.Level == checks.Block {
			return false, "", &TroubleError{Node: id, Why: c.Detail, Hint: c.Hint}
		}

		blocked = r.blockedNow(ctx, v, q, id)

		// Nobody takes an edit back while the roll waits, and each look is a login.
		if len(blocked) > 0 && strings.HasSuffix(blocked[0].Name, checks.Changes) {
			return false, "", &TroubleError{Why: fmt.Sprintf("check %s blocks node %s: %s", blocked[0].Name, id, blocked[0].Detail), Hint: blocked[0].Hint}
		}

		// A link that was broken must stay whole for a while, so that a good moment of a flapping link permits no stop.
		aLinkIsBroken := slices.ContainsFunc(blocked, func(c checks.Check) bool { return c.Name == checks.Links })
		linksAreOnProbation := probation.Observe(aLinkIsBroken, time.Now())
		if linksAreOnProbation && len(blocked) == 0 {
			blocked = []checks.Check{{Name: checks.Links, Level: checks.Block, Detail: quorum.ProbationNote, Hint: "mend the network between the other nodes first"}}
		}

		if len(blocked) > 0 {
			how := blocked[0].Name + ": " + blocked[0].Detail

			// The errors of a silent node may differ from view to view, and must not count as progress.
			if othersSilent(v, batch) {
				return false, "", &unobservedError{how}
			}
			return false, how, nil
		}

		if err := r.records.checkFinishedAnswer(v); err != nil {
			return false, "", err
		}

		n, _ := v.Node(id)
		// In a rollback, wait for a crashed node: its supervisor is about to start the old binary.
		if r.Plan.Options.GoesBack() && !n.Live() {
			return false, "", &unobservedError{fmt.Sprintf("node %s is down: %s", id, n.Why())}
		}
		node = *n
		stoppedAnswering = answered && n.Silent != ""
		if stoppedAnswering {
			return false, "", &unobservedError{fmt.Sprintf("node %s has stopped answering: %s", id, n.Silent)}
		}

		// The check "view" refuses any view that is older than this one from now on.
		r.mu.Lock()
		defer r.mu.Unlock()
		if v.At.After(r.mu.lastPassedView) {
			r.mu.lastPassedView = v.At
		}
		return true, "", nil
	})

	// A wait that has stalled only says that nothing moved, so name the check that was in the way.
	if t, ok := errors.AsType[*TroubleError](err); ok && t.Hint == "" && len(blocked) > 0 {
		t.Why = fmt.Sprintf("check %s blocks node %s: %s", blocked[0].Name, id, blocked[0].Detail)
		t.Hint = hintAfterBlock(r.Plan, blocked[0])
	} else if ok && stoppedAnswering && t.Node == id {
		t.Hint = "check that the node runs and is reachable from here, then `tidal roll resume`. To restart it in this state, `tidal roll abort` and start a new roll"
	}
	return node, err
}

// othersSilent reports whether a node other than the given ones did not answer.
func othersSilent(v *clusterview.View, some []string) bool {
	return slices.ContainsFunc(v.Nodes, func(n clusterview.Node) bool { return n.Silent != "" && !slices.Contains(some, n.ID) })
}

// blockedNow returns the checks that forbid stopping a node. It calls Runner.Safe only if the
// built-in checks pass, then looks at the canary, and asks the neighbouring clusters last.
func (r *Runner) blockedNow(ctx context.Context, v *clusterview.View, q checks.Question, id string) []checks.Check {
	blocked := checks.Blocked(checks.BeforeStop(v, q))
	n, isMember := v.Node(id)
	if isMember && len(blocked) == 0 && r.Safe != nil {
		blocked = checks.Blocked([]checks.Check{r.Safe(ctx, []clusterview.Node{*n})})
	}
	if isMember && len(blocked) == 0 {
		blocked = r.canaryWatch.blockingChecks(n)
	}
	if isMember && len(blocked) == 0 {
		blocked = CheckStore(ctx, r.Plan.Profile, []clusterview.Node{*n}, r.Watched)
	}
	if isMember && len(blocked) == 0 && r.CheckChanges != nil {
		blocked = r.CheckChanges(ctx, *n)
	}
	if len(blocked) == 0 {
		return r.blockedByNeighbours(ctx, id)
	}
	return blocked
}

// recheck waits until a node passes the checks again, and returns its current state. The parameter
// was holds its state at the previous checks. If the node has restarted since then, the error is a
// *retryError.
func (r *Runner) recheck(ctx context.Context, was clusterview.Node, batch []string) (clusterview.Node, error) {
	at, err := r.awaitGate(ctx, was.ID, batch, was.Live())
	if err != nil || at.Incarnation == was.Incarnation {
		return at, err
	}
	// A switchover of Patroni restarts PostgreSQL on the former leader, which is no cause for alarm.
	if was.Leads && r.Plan.Profile == systems.Patroni {
		r.patcher.restartedBy.Store(was.ID, restartedByHandover)
		return at, &retryError{"the handover has restarted it"}
	}
	return at, &retryError{"it has restarted meanwhile"}
}

// newPlanHint tells the operator how to replace this roll by one with a new plan.
func newPlanHint(p *plans.Plan) string {
	if p.Options.GoesBack() {
		return "repeat `tidal roll rollback`, which ends this rollback and makes a new plan"
	}
	return checks.NewRollHint
}

// hintAfterBlock returns the way on for a roll that a check has paused. A resumed roll keeps its plan and its flags,
// so advice such as "accept it with --allow-unavailable" needs a new roll.
func hintAfterBlock(p *plans.Plan, check checks.Check) string {
	// The name of a neighbour's check begins with that of its cluster, as in "etcd/members".
	if strings.HasSuffix(check.Name, checks.Members) {
		return "the plan is for other nodes, so " + newPlanHint(p)
	}

	hint := check.Hint + "; then `tidal roll resume`"
	advisesAnotherRoll := strings.Contains(check.Hint, "with --") || strings.Contains(check.Hint, "roll it first")
	if advisesAnotherRoll {
		hint += ". For other flags or another order, " + newPlanHint(p)
	}
	return hint
}
