package roll

import (
	"context"
	"errors"
	"fmt"
	"time"

	"tidal/node/api"
	"tidal/node/kit/sleep"
	"tidal/node/rules/trial"
	"tidal/roll/clusterview"
	"tidal/roll/reports"
)

const (
	// minTrialPatience is the minimum time that a binary on trial may go without progress before it
	// is killed.
	minTrialPatience = 10 * time.Second
	// supervisorTime is the time for which the roll waits, after a failed trial, for the node's
	// supervisor to start the old binary and for the node to answer.
	supervisorTime = 15 * time.Second
	// programsTimeout limits one request for the list of a node's binaries. It leaves the node time
	// to hash them.
	programsTimeout = 10 * time.Second
)

// trialLogHint names the only file that has the output of a binary which crashes early in its trial.
const trialLogHint = "the file trial.log has its output, in the hidden folder .*.trial-* beside the node's binary"

// runsTrials reports whether the roll asks the nodes to run their new binary on trial, so that they
// return to the installed binary if the new one crashes. A rollback uses no trial, because a crash
// would then bring back the very binary that is being rolled back.
func (r *Runner) runsTrials() bool {
	return r.capabilities.Programs != nil && r.Plan.Options.Binary != "" && !r.Plan.Options.GoesBack()
}

// trialTerms returns the terms of a trial, which the node reads from its record in the journal. The
// process that guards the trial gives up after half of the stall time, so that the old binary is
// back before the roll itself gives up.
func (r *Runner) trialTerms(id string) trial.Terms {
	if !r.runsTrials() {
		return trial.Terms{}
	}
	options := &r.Plan.Options
	return trial.Terms{Roll: r.Roll.ID, SHA256: options.TargetOf(id).Binary, Patience: max(options.Stall/2, minTrialPatience)}
}

func (r *Runner) programs(ctx context.Context, id string) (api.Programs, error) {
	ctx, cancel := context.WithTimeout(ctx, programsTimeout)
	defer cancel()
	return r.capabilities.Programs(ctx, id)
}

// blameTrial checks whether err, which pauses the roll, was caused by a new binary that failed its
// trial. If so, it prints the trial's log and returns an error with that cause. Otherwise it
// returns err. It has to ask the nodes, because a crash has many symptoms, such as a refused
// request or a node with the wrong binary.
//
// The trial's log is not written to the journal, because even clients without the admin role can
// read the journal.
func (r *Runner) blameTrial(ctx context.Context, err error) error {
	trouble, paused := errors.AsType[*TroubleError](err)
	if !paused || trouble.requested || !r.runsTrials() {
		return err
	}

	// A node whose binary has crashed answers only after its supervisor has started the old one, so it is asked
	// repeatedly.
	deadline := time.Now().Add(supervisorTime)
	for _, id := range r.records.stoppedNodes() {
		binaries, askErr := r.programs(ctx, id)
		for askErr != nil && time.Now().Before(deadline) && sleep.For(ctx, pollInterval) {
			binaries, askErr = r.programs(ctx, id)
		}
		if askErr != nil {
			r.emit(Event{Event: "note", Node: id, Note: "it does not answer; if its new binary has crashed, " + trialLogHint})
		}

		failed := binaries.FailedTrial
		if failed == nil || failed.Roll != r.Roll.ID {
			continue
		}
		for _, line := range failed.Log {
			r.emit(Event{Event: "note", Node: id, Note: "log: " + line})
		}

		hint := trialLogHint
		if failed.Why == trial.StoppedBySignal {
			hint = "`tidal roll resume` tries the new binary again"
		}
		err = &TroubleError{
			Node: id,
			Why:  fmt.Sprintf("the new binary failed its trial on node %s: %s; the node runs its old binary again", id, failed.Why),
			Hint: hint,
		}
	}
	return err
}

// awaitInstalled waits until each rolled node has installed the plan's binary at the path that the
// node is started from. The nodes do that when they see in the journal that the roll has ended.
func (r *Runner) awaitInstalled(ctx context.Context) error {
	if r.capabilities.Programs == nil || r.Plan.Options.Binary == "" {
		return nil
	}
	deadline := time.Now().Add(r.Plan.Options.Stall)
	for _, id := range r.Plan.Rolled() {
		problem := r.installProblem(ctx, id)
		for problem != "" && time.Now().Before(deadline) && sleep.For(ctx, pollInterval) {
			problem = r.installProblem(ctx, id)
		}
		if problem != "" {
			return &api.Error{
				Code:    api.CodeCheckFailed,
				Message: fmt.Sprintf("all nodes were restarted, but the next start of node %s may run its former binary: %s", id, problem),
				Hint:    "the node's log shows the cause; then repeat this command, which skips the other nodes. Do not finalize before it succeeds",
			}
		}
	}
	return nil
}

// installProblem returns "" if the given node has installed the plan's binary. Otherwise it
// describes the problem.
func (r *Runner) installProblem(ctx context.Context, id string) string {
	wanted := r.Plan.Options.TargetOf(id).Binary
	binaries, err := r.programs(ctx, id)
	switch {
	case err != nil:
		return err.Error()
	case binaries.Installed == nil || binaries.Installed.SHA256 != wanted:
		return fmt.Sprintf("%.12s is not installed at %s", wanted, binaries.Running.Path)
	}
	return ""
}

// crashRetryPause is the time that a rollback waits before it tries a crashed node again.
const crashRetryPause = time.Second

// rollbackHint returns a sentence that tells the operator how to undo the roll, which has paused
// with the given report. If the roll is itself a rollback, the sentence says what an abort does.
func (r *Runner) rollbackHint(report *reports.Report) string {
	o := &r.Plan.Options
	// A failure in the state StateSettled is that of a hook, and not of the binary.
	nodeFailedToReturn := report.FailedNode != "" && r.records.entryOf(report.FailedNode).state != StateSettled

	switch {
	case o.GoesBack() && nodeFailedToReturn:
		return "If the old binary does not start, run `tidal roll abort` now: the other nodes have it installed, and then put back the binary that they run"
	case o.GoesBack():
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
		mayRetry := r.Plan.Options.GoesBack() && !time.Now().After(deadline)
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
func (r *Runner) isBackAlready(ctx context.Context, node *clusterview.Node) bool {
	if !r.Plan.Options.GoesBack() || r.capabilities.Programs == nil {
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
