package roll

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"tidal/cmd/tidal/internal/shell"
	"tidal/node/api"
	"tidal/node/unstable/sleep"
	"tidal/roll"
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
	*roll.Plan

	id      uint64
	journal []api.RollNode
}

// plan returns the plan of the rollback.
func (b *pendingRollback) plan(ctx context.Context) (*roll.Plan, error) {
	last, err := b.findUpgrade(ctx)
	if err != nil {
		return nil, err
	}
	o, err := optionsToUndo(last, b.answers, b.options)
	if err != nil {
		return nil, err
	}
	if o.Undoes == 0 {
		b.app.Notef("note: roll %d was a complete rollback, so this one returns to the newer binary %s", last.id, o.Version)
	} else {
		b.app.Notef("going back from %s, the binary of roll %d, to %s (%.12s)", last.Options.Version, last.id, o.Version, o.Binary)
	}
	for _, id := range b.unanswered() {
		b.app.Notef("node %s does not answer, and is skipped: the upgrade has not reached it", id)
		o.Skip = append(o.Skip, id)
	}
	// Skipped nodes that are down must not count against --max-unavailable. The quorum checks still
	// count them as down.
	o.MaxUnavailable += max(len(b.view.Nodes)-len(b.answers), 0)
	deadline := time.Now().Add(recoveryTime)
	for {
		p, err := b.planFromAnswers(last, o)
		if err != nil {
			return p, err
		}
		if len(roll.Blocked(p.Checks)) == 0 || time.Now().After(deadline) {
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
func (b *pendingRollback) planFromAnswers(last upgrade, o roll.Options) (*roll.Plan, error) {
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
	countTrialsAsOld(b.view, o.Binary, b.answers)
	p, err := roll.NewPlan(b.view, o)
	if err != nil {
		return nil, shell.WithCode(shell.ExitUsage, err)
	}
	// If a node is unstable, turn blocking checks into warnings. Crashing nodes return to the old
	// binary as soon as the rollback begins, so their crashes must not keep it from beginning. This
	// is safe because the runner repeats the checks before each stop.
	for i := range p.Checks {
		if check := &p.Checks[i]; unstable && o.Undoes != 0 && check.Level == roll.Block {
			check.Level = roll.Warn
			check.Detail += "; the rollback stops no node until this check passes"
		}
	}
	p.Checks = append(p.Checks, roll.CheckBinary(p, nil, b.answers, nil))
	if o.Undoes == 0 {
		p.Checks = append(p.Checks, checkTrial(p, b.answers))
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
		if !slices.ContainsFunc(b.unanswered(), last.reached) {
			if last, err = b.earlierUnfinishedUpgrade(ctx, last, b.answers); err != nil {
				return finalUnlessOutage(err)
			}
		}
		for _, id := range b.unanswered() {
			if last.reached(id) {
				unknown := shell.WithCode(shell.ExitRefused, fmt.Errorf("the previous binary of node %s is unknown: %w", id, b.problems[id]))
				return shell.WithHint(unknown, "start the node; if its binary does not start, replace that with the file beside it that ends in .previous. "+
					"If the quorums can spare a further node, --skip leaves it out")
			}
		}
		return nil
	})
	return last, err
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

// checkTarget has each node of the plan check that it can run the plan's binary.
func (b *pendingRollback) checkTarget(ctx context.Context, p *roll.Plan) error {
	var problems []string
	hint := ""
	for _, node := range p.Pick(b.view) {
		err := b.retry(ctx, func() error {
			_, err := b.nodes.Client.CheckProgram(ctx, node.Address, p.Options.Binary)
			return err
		})
		if err != nil {
			problems = append(problems, fmt.Sprintf("node %s: %v", node.ID, err))
			hint = shell.HintOf(err)
			continue
		}
		b.app.Notef("node %s: %s is already present, and passed the check", node.ID, p.Options.Version)
	}
	if len(problems) == 0 {
		return nil
	}
	return shell.WithHint(shell.WithCode(shell.ExitRefused, errors.New("no node was stopped: "+strings.Join(problems, "; "))), hint)
}

// retry calls step until it succeeds, for up to the time of --stall. It gives up at once if a node
// refuses the request, or if step returns a *shell.FinalError.
func (b *pendingRollback) retry(ctx context.Context, step func() error) error {
	refusals := []api.Code{api.CodeConflict, api.CodeCheckFailed, api.CodeNotFound, api.CodeForbidden, api.CodeBadRequest}
	deadline := time.Now().Add(b.options.Stall)
	for attempt := 0; ; attempt++ {
		err := step()
		if final, ok := errors.AsType[*shell.FinalError](err); ok {
			return final.Err
		}
		if err == nil || slices.Contains(refusals, api.CodeOf(err)) || time.Now().After(deadline) {
			return err
		}
		if attempt == 0 {
			b.app.Notef("waiting up to %s: %v", b.options.Stall, err)
			// The wait may be for the operator, for example if no supervisor starts a node.
			if hint := shell.HintOf(err); hint != "" {
				b.app.Notef("hint: %s", hint)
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
	noNodeServes := shell.CodeOf(err) == shell.ExitUnreachable || api.CodeOf(err) == api.CodeNotReady
	answerIsLost := api.CodeOf(err) == api.CodeOutcomeUnknown || errors.Is(err, context.DeadlineExceeded)
	if err == nil || noNodeServes || answerIsLost {
		return err
	}
	return &shell.FinalError{Err: err}
}

// optionsToUndo returns the options for a roll that undoes the given upgrade. It starts from the
// operator's options o, and sets the binary to the one that the nodes ran before the upgrade.
func optionsToUndo(last upgrade, answers map[string]api.Programs, o roll.Options) (roll.Options, error) {
	target, err := binaryBefore(last, answers)
	if err != nil {
		return o, err
	}
	o.Binary = target.SHA256
	o.Version = target.Version
	o.Back = true
	o.Undoes = last.id
	o.Trial = 0
	// Releases up to 0.5.0 marked a rollback only with Back, without Undoes. A roll that reverses a
	// rollback looks the same, except that it has a trial period.
	isOldRollback := last.Options.Back && last.Options.Trial == 0
	// Reversing a rollback is as risky as the upgrade was, so it gets a trial too.
	if last.Options.Undoes != 0 || isOldRollback {
		o.Undoes = 0
		o.Trial = defaultTrial(o.Settle)
	}
	o.Skip = slices.Clone(o.Skip)
	for _, id := range slices.Sorted(maps.Keys(answers)) {
		// A node that runs neither binary was no part of the upgrade, for example because it has
		// another platform.
		if running := answers[id].Running.SHA256; running != last.Options.Binary && running != target.SHA256 {
			o.Skip = append(o.Skip, id)
		}
	}
	return o, nil
}

// binaryBefore returns the binary that the nodes of an upgrade ran before it.
func binaryBefore(last upgrade, answers map[string]api.Programs) (api.Program, error) {
	var target api.Program
	var kept []string
	agree := true
	for _, id := range slices.Sorted(maps.Keys(answers)) {
		answer := answers[id]
		if answer.Running.SHA256 != last.Options.Binary {
			continue
		}
		previous := previousBinary(&answer, last.binaryOf(id))
		if previous == nil {
			agree = false
			kept = append(kept, "node "+id+" keeps none")
			continue
		}
		if target.SHA256 != "" && target.SHA256 != previous.SHA256 {
			agree = false
		}
		target = *previous
		kept = append(kept, fmt.Sprintf("node %s keeps %s (%.12s)", id, previous.Version, previous.SHA256))
	}
	switch {
	case !agree:
		err := fmt.Errorf("the nodes do not all keep the same previous binary: %s", shell.FirstFew(kept))
		return target, shell.WithHint(shell.WithCode(shell.ExitRefused, err), "name the binary yourself: tidal roll --binary FILE")
	case len(kept) == 0:
		return binaryOfReturnedNodes(last, answers)
	}
	return target, nil
}

// binaryOfReturnedNodes handles the case that no node runs the binary of the given upgrade any
// more. It returns the binary from before the upgrade, if all nodes that have answered are back on
// it. It fails if a node has got a third binary by other means.
func binaryOfReturnedNodes(last upgrade, answers map[string]api.Programs) (api.Program, error) {
	var old api.Program
	allBack := true
	for _, id := range last.Rolled() {
		if answer, answered := answers[id]; answered {
			old = answer.Running
			allBack = allBack && old.SHA256 == last.binaryOf(id)
		}
	}
	if !allBack || old.SHA256 == "" {
		err := fmt.Errorf("there is nothing to roll back: no node runs %s (%.12s), the binary of the last upgrade", last.Options.Version, last.Options.Binary)
		return old, shell.WithHint(err, "roll to the binary that you want: tidal roll --binary FILE")
	}
	return old, nil
}

// binaryOf returns the SHA-256 of the binary that a node ran before the upgrade, or "".
func (u upgrade) binaryOf(id string) string {
	for i := range u.Nodes {
		if u.Nodes[i].Node == id {
			return u.Nodes[i].Binary
		}
	}
	return ""
}

// previousBinary returns the binary that a node ran before the upgrade, or nil. planned is the hash
// that the upgrade's plan recorded for it.
//
// Usually the result is p.Previous. It is p.Installed while the new binary runs on trial, and also
// if another node is started from the same path and has already rolled back.
func previousBinary(p *api.Programs, planned string) *api.Program {
	candidates := []*api.Program{p.Previous, p.Installed}
	if p.Installed != nil && p.Installed.SHA256 == planned {
		slices.Reverse(candidates)
	}
	for _, candidate := range candidates {
		if candidate != nil && candidate.SHA256 != p.Running.SHA256 {
			return candidate
		}
	}
	return nil
}
