package operate

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"tidal/node/api"
	"tidal/node/kit/fault"
	"tidal/node/kit/poll"
	"tidal/node/kit/sleep"
	"tidal/roll"
	"tidal/roll/checks"
	"tidal/roll/contexts"
	"tidal/roll/impact"
	"tidal/roll/plans"
	"tidal/roll/store"
)

const (
	// retryInterval is the pause before a rollback asks the nodes again.
	retryInterval = 250 * time.Millisecond
	// askTimeout limits one call of askNodes, so that a node that hangs does not use up all the
	// time of --stall.
	askTimeout = 20 * time.Second
	// recoveryTime is the time for which the planning of a rollback waits for a blocking check to
	// pass. After a crash, tables need a few seconds to get an owner and to catch up.
	recoveryTime = 5 * time.Second
)

// upgrade is the roll that a rollback undoes.
type upgrade struct {
	*plans.Plan

	id      uint64
	journal []api.RollNode
}

// plan returns the plan of the rollback.
func (b *pendingRollback) plan(ctx context.Context) (*plans.Plan, error) {
	last, err := b.findUpgrade(ctx)
	if err != nil {
		return nil, err
	}
	way, err := b.findWayBack(ctx, last)
	if err != nil {
		return nil, err
	}

	o := optionsToUndo(last, way, b.options)
	if o.Undoes == 0 {
		b.Display.Notef("note: roll %d was a complete rollback, so this one returns to the newer binary %s", last.id, o.Version)
	} else {
		b.Display.Notef("going back from %s, the binary of roll %d, to %s (%.12s)", last.Options.Version, last.id, o.Version, o.Binary)
	}
	for _, id := range slices.Sorted(maps.Keys(o.Targets)) {
		b.Display.Notef("node %s has its own former binary: %s (%.12s)", id, o.Targets[id].Version, o.Targets[id].Binary)
	}

	// findUpgrade has failed if a silent node may run the new binary, so these nodes need no rollback.
	for _, id := range b.unanswered() {
		b.Display.Notef("node %s does not answer, and is skipped: the upgrade has not reached it", id)
		o.Skip = append(o.Skip, id)
	}

	// Skipped nodes that are down must not count against --max-unavailable. The quorum checks still
	// count them as down.
	o.MaxUnavailable += max(len(b.view.Nodes)-len(b.answers), 0)

	// A cluster needs a few seconds to recover from a crash, so a plan that is blocked is made again from new answers.
	deadline := time.Now().Add(recoveryTime)
	for {
		p, err := b.planFromAnswers(ctx, last, o)
		if err != nil {
			return p, err
		}
		way.explainSkips(p)
		if len(checks.Blocked(p.Checks)) == 0 || time.Now().After(deadline) {
			return p, nil
		}
		if !sleep.For(ctx, retryInterval) {
			return p, nil
		}
		if err = b.retry(ctx, func() error { return b.askNodes(ctx) }); err != nil {
			return nil, err
		}
	}
}

// planFromAnswers makes a plan from the last view and the last answer of each node.
func (b *pendingRollback) planFromAnswers(ctx context.Context, last upgrade, o plans.Options) (*plans.Plan, error) {
	// A view does not say which binary a node runs. That comes from the node's answer, or else from the upgrade's plan.
	unstable := false // whether a node that has answered is not ready now
	for i := range b.view.Nodes {
		node := &b.view.Nodes[i]
		answer, answered := b.answers[node.ID]
		node.Binary = answer.Running.SHA256
		if !answered && !last.reached(node.ID) {
			node.Binary = last.binaryOf(node.ID)
		}
		if answered && !node.Ready() {
			unstable = true
		}
	}

	p, err := planBinaries(b.view, o, b.answers)
	if err != nil {
		return nil, err
	}

	// If a node is unstable, turn blocking checks into warnings. Crashing nodes return to the old
	// binary as soon as the rollback begins, so their crashes must not keep it from beginning. This
	// is safe because the runner repeats the checks before each stop.
	for i := range p.Checks {
		if check := &p.Checks[i]; unstable && o.Undoes != 0 && check.Level == checks.Block {
			check.Level = checks.Warn
			check.Detail += "; the rollback stops no node until this check passes"
		}
	}

	p.Checks = append(p.Checks, store.CheckBinary(p, nil, b.answers, nil))

	// This plan reverses a rollback, so it runs the newer binary on trial as an upgrade does.
	if o.Undoes == 0 {
		p.Checks = append(p.Checks, checkTrial(ctx, b.nodes.Client, p, b.view, b.answers))
	}
	return p, nil
}

// findUpgrade returns the upgrade to undo. It needs to know the binaries of every node that the
// upgrade has reached. Nodes that keep crashing may never be up at the same time, so it asks
// repeatedly and collects their answers.
func (b *pendingRollback) findUpgrade(ctx context.Context) (last upgrade, _ error) {
	err := b.retry(ctx, func() (err error) {
		if err = b.askNodes(ctx); err != nil {
			return err
		}
		if last, err = b.lastUpgrade(ctx, b.answers); err != nil {
			return finalUnlessOutage(err)
		}

		// An earlier upgrade is meant only if no node runs the last one's binary, which is unknown while a node that it
		// has reached is silent.
		if !slices.ContainsFunc(b.unanswered(), last.reached) {
			if last, err = b.earlierUnfinishedUpgrade(ctx, last, b.answers); err != nil {
				return finalUnlessOutage(err)
			}
		}

		for _, id := range b.unanswered() {
			if last.reached(id) {
				unknown := fault.WithCode(fault.Refused, fmt.Errorf("the previous binary of node %s is unknown: %w", id, b.problems[id]))
				return fault.WithHint(unknown, last.startHint(id))
			}
		}
		return nil
	})
	return last, err
}

// startHint tells the operator how to bring back a node that is down after the upgrade. The file that
// ends in .previous is the right one only once the node has installed the new binary, so the hint
// names the binary by its hash.
func (u upgrade) startHint(id string) string {
	hint := "start the node. If it does not start, put the release that it ran before at its path"
	if former := u.binaryOf(id); former != "" && former != u.Options.Binary {
		hint += fmt.Sprintf(": the SHA-256 of that file begins with %.12s, and the node's folder should have it, perhaps hidden. "+
			"If it is at the path already, the node's log shows what else is wrong", former)
	}
	return hint + ". If the quorums can spare a further node, --skip leaves it out"
}

// askNodes takes a fresh view, and asks each node for the list of its binaries. It stores the
// results in b. A node that does not answer keeps its previous entry in b.answers.
func (b *pendingRollback) askNodes(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	view, err := b.cluster.View(ctx)
	if err != nil {
		return fmt.Errorf("get the state of the cluster: %w", err)
	}
	answers, problems := b.nodes.Ask(ctx, view)
	maps.Copy(b.answers, answers)
	b.view = view
	b.problems = problems
	return nil
}

// unanswered returns the nodes that have never answered, except those of --skip.
func (b *pendingRollback) unanswered() []string {
	return slices.DeleteFunc(b.view.IDs(), func(id string) bool {
		_, answered := b.answers[id]
		return answered || slices.Contains(b.options.Skip, id)
	})
}

// reached reports whether the given node might be running the upgrade's binary. That is the case if
// the upgrade has stopped the node, if the node already ran that binary beforehand, or if it has
// joined the cluster since.
func (u upgrade) reached(id string) bool {
	stopped := slices.ContainsFunc(u.journal, func(record api.RollNode) bool {
		return record.Node == id && slices.Index(roll.States(), roll.State(record.State)) >= slices.Index(roll.States(), roll.StateStop)
	})
	return stopped || u.binaryOf(id) == u.Options.Binary || !slices.Contains(u.Expected(), id)
}

// checkTargets has each node of the plan check that it can run the binary that it returns to.
func (b *pendingRollback) checkTargets(ctx context.Context, p *plans.Plan) error {
	var problems []string
	hint := ""
	for _, id := range p.Rolled() {
		target := p.Options.TargetOf(id)
		if err := b.checkTarget(ctx, id, target); err != nil {
			problems = append(problems, "node "+id+": "+impact.RefusalText(err))
			hint = contexts.HintOf(err)
			continue
		}
		b.Display.Notef("node %s: %s is already present, and passed the check", id, target.Version)
	}
	if len(problems) == 0 {
		return nil
	}

	if len(problems) < len(p.Rolled()) {
		hint = "fix the cause and try again, or leave that node out with --skip"
	}
	return fault.WithHint(fault.WithCode(fault.Refused, errors.New("no node was stopped: "+strings.Join(problems, "; "))), hint)
}

// checkTarget has one node check a binary.
func (b *pendingRollback) checkTarget(ctx context.Context, id string, target plans.Target) error {
	node, isMember := b.view.Node(id)
	if !isMember {
		return api.NoNode(id)
	}
	return b.retry(ctx, func() error {
		_, err := b.nodes.Client.CheckProgram(ctx, node.Address, target.Binary)
		return err
	})
}

// retry calls step until it succeeds, for up to the time of --stall. It gives up at once if a node
// refuses the request, or if step returns a *poll.FinalError.
func (b *pendingRollback) retry(ctx context.Context, step func() error) error {
	refusals := []api.Code{api.CodeConflict, api.CodeCheckFailed, api.CodeNotFound, api.CodeForbidden, api.CodeBadRequest}
	deadline := time.Now().Add(b.options.Stall)
	for attempt := 0; ; attempt++ {
		err := step()
		if final, ok := errors.AsType[*poll.FinalError](err); ok {
			return final.Err
		}
		if err == nil || slices.Contains(refusals, api.CodeOf(err)) || time.Now().After(deadline) {
			return err
		}
		if attempt == 0 {
			b.Display.Notef("waiting up to %s: %v", b.options.Stall, err)
			// The wait may be for the operator, for example if no supervisor starts a node.
			if hint := contexts.HintOf(err); hint != "" {
				b.Display.Notef("hint: %s", hint)
			}
		}
		if !sleep.For(ctx, retryInterval) {
			return ctx.Err()
		}
	}
}

// finalUnlessOutage marks an error as final, so that retry gives up, unless crashing nodes could
// have caused it.
func finalUnlessOutage(err error) error {
	noNodeServes := fault.CodeOf(err) == fault.Unreachable || api.CodeOf(err) == api.CodeNotReady
	answerIsLost := api.CodeOf(err) == api.CodeOutcomeUnknown || errors.Is(err, context.DeadlineExceeded)
	if err == nil || noNodeServes || answerIsLost {
		return err
	}
	return &poll.FinalError{Err: err}
}

// optionsToUndo returns the options for a roll that undoes the given upgrade. It starts from the
// operator's options o, and sets the binaries to those that the nodes ran before the upgrade.
func optionsToUndo(last upgrade, way wayBack, o plans.Options) plans.Options {
	common := way.commonTarget()
	o.Binary = common.Binary
	o.Version = common.Version
	o.Targets = maps.Clone(way.targets)
	maps.DeleteFunc(o.Targets, func(_ string, target plans.Target) bool { return target == common })
	o.Skip = slices.Concat(o.Skip, slices.Sorted(maps.Keys(way.leftOut)))

	o.Back = true
	o.Undoes = last.id
	o.Trial = 0

	// Reversing a rollback is as risky as the upgrade was, so it gets a trial too.
	if last.Options.Undoes != 0 {
		o.Undoes = 0
		o.Trial = defaultTrial(o.Settle)
	}
	return o
}

// binaryOf returns the SHA-256 of the binary that a node ran before the upgrade, or "".
func (u upgrade) binaryOf(id string) string { return u.PlannedNode(id).Binary }
