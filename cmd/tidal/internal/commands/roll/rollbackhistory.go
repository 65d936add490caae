package roll

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"tidal/cmd/tidal/internal/shell"
	"tidal/node/api"
	"tidal/roll"
)

// lastUpgrade returns the roll that a rollback should undo, which is the last one that changed the
// binary. It skips rolls that were themselves rollbacks, so that repeating `tidal roll rollback`
// continues an unfinished one. There is one exception: if the newest change of the binary is a
// complete rollback, and isReversible allows it, lastUpgrade returns that rollback.
func (w *session) lastUpgrade(ctx context.Context, answers map[string]api.Programs) (upgrade, error) {
	history, err := w.journal.Rolls(ctx)
	if err != nil {
		return upgrade{}, fmt.Errorf("list the rolls: %w", err)
	}
	newest := true
	var installedByHand []string // the versions of later rolls with --upgrade-to
	for _, brief := range history {
		r, err := w.journal.Roll(ctx, brief.ID)
		if api.CodeOf(err) == api.CodeRollNotFound {
			break
		}
		if err != nil {
			return upgrade{}, fmt.Errorf("read roll %d: %w", brief.ID, err)
		}
		p, err := planOf(&r)
		if err != nil {
			return upgrade{}, err
		}
		if p.Options.Binary == "" {
			installedByHand = append(installedByHand, p.Options.Version)
			continue
		}
		complete := r.Status == api.RollDone && allNodesRun(answers, p.Options.Binary)
		if !p.Options.Back || (newest && complete && isReversible(p, history)) {
			return upgrade{p, r.ID, r.Nodes}, checkNotSuperseded(p, installedByHand, answers)
		}
		newest = false
	}
	return upgrade{}, shell.WithHint(shell.WithCode(shell.ExitRefused, errors.New("there is nothing to roll back: no roll in the history changed the binary")),
		"tidal roll history lists them; roll to the binary that you want: tidal roll --binary FILE")
}

// earlierUnfinishedUpgrade decides whether a rollback should undo an earlier upgrade instead of
// last. It returns the earlier upgrade if no node runs the binary of last, and the earlier one was
// aborted with its binary on only some nodes. Otherwise it returns last.
//
// For example, a bad release has reached one node, and its fix has failed its trial. The operator
// who asks for a rollback then means the bad release.
func (b *pendingRollback) earlierUnfinishedUpgrade(ctx context.Context, last upgrade, answers map[string]api.Programs) (upgrade, error) {
	if b.options.RollbackOnFailure || anyNodeRuns(answers, last.Options.Binary) {
		return last, nil
	}
	for id := last.id - 1; id > 0; id-- {
		r, err := b.journal.Roll(ctx, id)
		if api.CodeOf(err) == api.CodeRollNotFound {
			break
		}
		if err != nil {
			return last, fmt.Errorf("read roll %d: %w", id, err)
		}
		p, err := planOf(&r)
		if err != nil {
			return last, err
		}
		if p.Options.Binary == "" || p.Options.Back || !anyNodeRuns(answers, p.Options.Binary) {
			continue
		}
		if r.Status == api.RollAborted && !allNodesRun(answers, p.Options.Binary) {
			return upgrade{p, r.ID, r.Nodes}, nil
		}
		break
	}
	return last, nil
}

// checkNotSuperseded fails if a node has left the version of the upgrade p for one of
// laterVersions, which come from later rolls with --upgrade-to. The operator then wants to undo
// that later roll, and undoing p would go back one release too far.
func checkNotSuperseded(p *roll.Plan, laterVersions []string, answers map[string]api.Programs) error {
	for _, id := range slices.Sorted(maps.Keys(answers)) {
		version := answers[id].Running.Version
		if version != p.Options.Version && slices.Contains(laterVersions, version) {
			err := fmt.Errorf("node %s got %s by --upgrade-to, which keeps no previous binary", id, version)
			return shell.WithHint(shell.WithCode(shell.ExitRefused, err), "end an open roll with `tidal roll abort`, then go back with `tidal roll --binary OLD-FILE`")
		}
	}
	return nil
}

// isReversible reports whether a complete rollback may itself be rolled back. It may not if it
// restarted no node, or if that would bring back the binary of an upgrade that did not succeed.
func isReversible(rollback *roll.Plan, history []api.Roll) bool {
	upgradeFailed := slices.ContainsFunc(history, func(r api.Roll) bool { return r.ID == rollback.Options.Undoes && r.Status != api.RollDone })
	return !upgradeFailed && len(rollback.Rolled()) > 0
}

// anyNodeRuns reports whether some node runs the binary with that hash.
func anyNodeRuns(answers map[string]api.Programs, sum string) bool {
	for _, p := range answers {
		if p.Running.SHA256 == sum {
			return true
		}
	}
	return false
}

// allNodesRun reports whether every node runs the binary with that hash.
func allNodesRun(answers map[string]api.Programs, sum string) bool {
	for _, p := range answers {
		if p.Running.SHA256 != sum {
			return false
		}
	}
	return true
}
