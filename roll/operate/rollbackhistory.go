package operate

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"tidal/node/api"
	"tidal/node/kit/fault"
	"tidal/node/rules/trial"
	"tidal/roll/plans"
)

// lastUpgrade returns the roll that a rollback should undo, which is the last one that changed the
// binary. It skips rolls that were themselves rollbacks, so that repeating `tidal roll rollback`
// continues an unfinished one. There is one exception: if the newest change of the binary is a
// complete rollback, and isReversible allows it, lastUpgrade returns that rollback.
func (w *Session) lastUpgrade(ctx context.Context, answers map[string]api.Programs) (upgrade, error) {
	history, err := w.Journal.Rolls(ctx)
	if err != nil {
		return upgrade{}, fmt.Errorf("list the rolls: %w", err)
	}

	newest := true
	var installedByHand []string // the versions of later rolls with --upgrade-to
	for _, brief := range history {
		r, err := w.Journal.Roll(ctx, brief.ID)
		if api.CodeOf(err) == api.CodeRollNotFound {
			break
		}
		if err != nil {
			return upgrade{}, fmt.Errorf("read roll %d: %w", brief.ID, err)
		}
		p, err := PlanOf(&r)
		if err != nil {
			return upgrade{}, err
		}

		if p.Options.Binary == "" {
			installedByHand = append(installedByHand, p.Options.Version)
			continue
		}

		complete := r.Status == api.RollDone && upgrade{Plan: p}.runsOnAll(answers)
		canBeReversed := newest && complete && isReversible(p, history)
		if !p.Options.Back || canBeReversed {
			return upgrade{p, r.ID, r.Nodes}, checkNotSuperseded(p, installedByHand, answers)
		}
		newest = false
	}

	return upgrade{}, fault.WithHint(fault.WithCode(fault.Refused, errors.New("there is nothing to roll back: no roll in the history changed the binary")),
		"`tidal roll history` lists them; roll to the binary that you want with `tidal roll --binary FILE`")
}

// earlierUnfinishedUpgrade decides whether a rollback should undo an earlier upgrade instead of
// last. It returns the earlier upgrade if no node runs the binary of last, and the earlier one was
// aborted with its binary on only some nodes. Otherwise it returns last.
//
// For example, a bad release has reached one node, and its fix has failed its trial. The operator
// who asks for a rollback then means the bad release.
func (b *pendingRollback) earlierUnfinishedUpgrade(ctx context.Context, last upgrade, answers map[string]api.Programs) (upgrade, error) {
	if b.options.RollbackOnFailure || last.runsOnAny(answers) {
		return last, nil
	}

	err := b.visitUpgradesBefore(ctx, last.id, func(earlier upgrade, r *api.Roll) bool {
		if !earlier.runsOnAny(answers) {
			return true
		}
		isUnfinished := trial.Withheld(r.Report) || !earlier.runsOnAll(answers)
		if r.Status == api.RollAborted && isUnfinished {
			last = earlier
		}
		return false
	})
	return last, err
}

// visitUpgradesBefore calls visit for each upgrade in the history that precedes the given roll,
// newest first, until visit returns false.
func (w *Session) visitUpgradesBefore(ctx context.Context, later uint64, visit func(upgrade, *api.Roll) bool) error {
	for id := later - 1; id > 0; id-- {
		r, err := w.Journal.Roll(ctx, id)
		if api.CodeOf(err) == api.CodeRollNotFound {
			break
		}
		if err != nil {
			return fmt.Errorf("read roll %d: %w", id, err)
		}
		p, err := PlanOf(&r)
		if err != nil {
			return err
		}

		isUpgrade := p.Options.Binary != "" && !p.Options.Back
		if isUpgrade && !visit(upgrade{p, r.ID, r.Nodes}, &r) {
			break
		}
	}
	return nil
}

// formerBinaries returns the SHA-256 of the binary that each node ran before an upgrade, as far as
// the history knows it.
//
// Usually the upgrade's plan has it. But the rolls just before may belong to the same upgrade, as
// when one node has gone ahead with --only. Or they have left a node on trial with a binary that was
// never confirmed. The node then returns to what it ran before those rolls.
func (w *Session) formerBinaries(ctx context.Context, last upgrade) (map[string]string, error) {
	former := map[string]string{}
	for _, node := range last.Nodes {
		former[node.Node] = node.Binary
	}

	err := w.visitUpgradesBefore(ctx, last.id, func(earlier upgrade, r *api.Roll) bool {
		isSameUpgrade := earlier.Options.Binary == last.Options.Binary
		if !isSameUpgrade && !trial.Withheld(r.Report) {
			return false
		}
		for id, binary := range former {
			if binary == earlier.Options.Binary && earlier.changed(id) {
				former[id] = earlier.binaryOf(id)
			}
		}
		return true
	})

	maps.DeleteFunc(former, func(id, binary string) bool { return binary == "" || binary == last.Options.TargetOf(id).Binary })
	return former, err
}

// checkNotSuperseded fails if a node has left the version of the upgrade p for one of
// laterVersions, which come from later rolls with --upgrade-to. The operator then wants to undo
// that later roll, and undoing p would go back one release too far.
func checkNotSuperseded(p *plans.Plan, laterVersions []string, answers map[string]api.Programs) error {
	for _, id := range slices.Sorted(maps.Keys(answers)) {
		version := answers[id].Running.Version
		if version != p.Options.Version && slices.Contains(laterVersions, version) {
			err := fmt.Errorf("node %s got %s by --upgrade-to, which keeps no previous binary", id, version)
			return fault.WithHint(fault.WithCode(fault.Refused, err), "end an open roll with `tidal roll abort`, then go back with `tidal roll --binary OLD-FILE`")
		}
	}
	return nil
}

// isReversible reports whether a complete rollback may itself be rolled back. It may not if it
// restarted no node, or if that would bring back the binary of an upgrade that did not succeed.
func isReversible(rollback *plans.Plan, history []api.Roll) bool {
	upgradeFailed := slices.ContainsFunc(history, func(r api.Roll) bool { return r.ID == rollback.Options.Undoes && r.Status != api.RollDone })
	return !upgradeFailed && len(rollback.Rolled()) > 0
}

// runsOnAny reports whether some node runs the binary of the upgrade.
func (u upgrade) runsOnAny(answers map[string]api.Programs) bool {
	for id, answer := range answers {
		if answer.Running.SHA256 == u.Options.TargetOf(id).Binary {
			return true
		}
	}
	return false
}

// runsOnAll reports whether every node runs the binary of the upgrade.
func (u upgrade) runsOnAll(answers map[string]api.Programs) bool {
	for id, answer := range answers {
		if answer.Running.SHA256 != u.Options.TargetOf(id).Binary {
			return false
		}
	}
	return true
}
