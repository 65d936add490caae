package roll

import (
	"context"
	"errors"
	"time"

	"tidal/node/kit/sleep"
	"tidal/node/rules/trial"
)

// crashRetryPause is the time that a rollback waits before it tries a crashed node again.
const crashRetryPause = time.Second

// goesBack reports whether the roll is a rollback that undoes an upgrade. Such a roll expects that
// nodes may crash.
func (o *Options) goesBack() bool { return o.Undoes != 0 }

// rollbackHint returns a sentence that tells the operator how to undo the roll, which has paused
// with the given report. If the roll is itself a rollback, the sentence says what an abort does.
func (r *Runner) rollbackHint(report *Report) string {
	o := &r.Plan.Options
	// A failure in the state StateSettled is that of a hook, and not of the binary.
	nodeFailedToReturn := report.FailedNode != "" && r.records.entryOf(report.FailedNode).state != StateSettled

	switch {
	case o.goesBack() && nodeFailedToReturn:
		return "If the old binary does not start, run `tidal roll abort` now: the other nodes have it installed, and then put back the binary that they run"
	case o.goesBack():
		return "An abort would keep the newer binary on the nodes that still run it"
	case trial.OnlyReinstalls(r.Roll.Plan):
		return "The nodes ran this binary before the roll too, and `tidal roll abort` ends it"
	case o.Binary != "":
		return "To go back: `tidal roll rollback`, after you have started any node that stays down"
	}
	return "To go back: `tidal roll abort`, put the former release or configuration back, and roll the restarted nodes again with --only"
}

// rollNodeDespiteCrashes calls rollNode. If a step of a rollback fails in a way that a crash of the
// node could explain, it repeats the node's steps from the first one, for up to the stall time.
func (r *Runner) rollNodeDespiteCrashes(ctx context.Context, id string, batch []string) error {
	deadline := time.Now().Add(r.Plan.Options.Stall)
	for {
		err := r.rollNode(ctx, id, batch)
		trouble, paused := errors.AsType[*TroubleError](err)
		mayBeCrash := paused && trouble.byCrash
		mayRetry := r.Plan.Options.goesBack() && !time.Now().After(deadline)
		if !mayBeCrash || !mayRetry {
			return err
		}
		r.emit(Event{Event: "note", Node: id, Note: trouble.Why + "; trying again"})
		if !sleep.For(ctx, crashRetryPause) {
			return context.Cause(ctx)
		}
		r.records.set(id, journalEntry{state: StateCheck}) // tryStop writes this state to the journal.
	}
}

// isBackAlready reports whether a rollback can skip the restart of node, because the node has
// crashed and its supervisor has started the old binary. It returns false for a node that has
// crashed repeatedly. Such a node needs the restart to reset its count of crashes, or the repaired
// cluster would still count as degraded.
func (r *Runner) isBackAlready(ctx context.Context, node *Node) bool {
	if !r.Plan.Options.goesBack() || r.capabilities.Programs == nil {
		return false
	}
	if !node.Live() || node.Crashing {
		return false
	}
	binaries, err := r.programs(ctx, node.ID)
	if err != nil || binaries.Incarnation.String() != node.Incarnation {
		return false
	}
	wanted := r.Plan.Options.TargetOf(node.ID).Binary
	isInstalled := binaries.Installed != nil && binaries.Installed.SHA256 == wanted
	return isInstalled && binaries.Running.SHA256 == wanted
}
