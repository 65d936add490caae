package roll

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"tidal/node/kit/clip"
	"tidal/roll/clusterview"
	"tidal/roll/internal/machine"
	"tidal/roll/plans"
	"tidal/roll/remote"
	"tidal/roll/reports"
)

// notNeededNote is the note in the journal for a node that was left running, because the command of
// Options.If exited with 1.
const notNeededNote = "not restarted: the condition does not hold"

// conditionCommand returns the shell command of Options.If.
func conditionCommand(o *plans.Options) string {
	if o.If != plans.ConditionRebootRequired {
		return o.If
	}
	return machine.RebootRequiredCommand()
}

// restartCondition decides which nodes need a restart, and finds those that a finished roll has left outdated.
type restartCondition struct {
	plan *plans.Plan
	// runForNode and outdated are Capabilities.RunForNode and Procedure.Outdated. Each may be nil.
	runForNode func(ctx context.Context, node, command string, limit time.Duration) (string, error)
	outdated   func(ctx context.Context, node string) (reports.Outdated, error)
	emit       func(Event)
}

// needsRestart runs the roll's condition, Options.If, and reports whether it asks for a restart of
// the node. Without a condition, every node needs a restart.
func (c *restartCondition) needsRestart(ctx context.Context, n clusterview.Node) (bool, error) {
	if c.plan.Options.If == "" {
		return true, nil
	}
	if c.plan.Options.If == plans.ConditionOutdated {
		return c.restartWouldUpdate(ctx, n.ID)
	}
	err := c.runCommand(ctx, n)
	if err == nil {
		return true, nil
	}
	if remote.ExitCodeOf(err) == 1 {
		return false, nil
	}
	cause := err.Error()
	if failed, ok := errors.AsType[*remote.CommandError](err); ok {
		cause = failed.Exit()
	}
	return false, &TroubleError{
		Node: n.ID,
		Why:  fmt.Sprintf("the condition gave no answer for node %s: %s", n.ID, clip.Fit(cause, remote.OutputShown)),
		Hint: "it must exit with 0 to restart the node, or with 1 to skip it; fix the cause, then `tidal roll resume`. " +
			"To change the condition, `tidal roll abort` and start a new roll",
	}
}

func (c *restartCondition) runCommand(ctx context.Context, n clusterview.Node) error {
	options := &c.plan.Options
	if c.runForNode != nil {
		_, err := c.runForNode(ctx, n.ID, conditionCommand(options), options.Limit())
		return err
	}
	line, err := expandCommand(conditionCommand(options), n)
	if err != nil {
		return err
	}
	return remote.Shell(ctx, options.Limit(), line, "TIDAL_NODE="+n.ID)
}

// finishWithoutStop ends the work on a machine for which the roll's condition does not hold, and returns the
// new journal entry of its node. If the roll has neither drained the node nor patched the machine, all nodes
// on it are done at once. Otherwise they continue as if they had been restarted: they are undrained, and must
// become ready.
func (r *Runner) finishWithoutStop(ctx context.Context, stop *pendingStop) (journalEntry, error) {
	id := stop.node.ID
	wasTouched := stop.isPrepared || r.records.drainedEarlier(id) || slices.Contains(r.claims.claimedNodes(), id)
	if wasTouched && r.patcher.completesPatches() {
		return r.restartReplacedServices(ctx, stop)
	}

	leaveRunning := func(runner *Runner, n clusterview.Node, found patchData) error {
		if wasTouched || runner.hook.awaitsUndo(n.ID) {
			return runner.recordTouchedAndLeftRunning(ctx, n, found)
		}
		return runner.record(ctx, n.ID, StateDone, nodeData{LeftRunning: true, Patch: found}, notNeededNote)
	}
	err := forEachCompanion(stop.companions, func(c *companion) error { return leaveRunning(c.runner, c.node, patchData{}) })
	if err == nil {
		err = leaveRunning(r, stop.node, stop.unpatched)
	}
	return r.records.entryOf(id), err
}

func (r *Runner) recordTouchedAndLeftRunning(ctx context.Context, at clusterview.Node, found patchData) error {
	r.claims.stopRenewing(at.ID)
	data := nodeData{After: at.Incarnation, LeftRunning: true, Patch: found}
	return r.record(ctx, at.ID, StateStarted, data, r.records.sources.leftRunningNote(at.ID, data))
}

// leftRunningNote returns the note for a node that the roll has drained, and has not had to stop. A
// switchover or the script of a package may have restarted it.
func (s incarnationSources) leftRunningNote(id string, data nodeData) string {
	if !s.hasRestartedSincePlan(id, data.After, s.current(id)) {
		return notNeededNote
	}
	return "it has restarted during the roll, and needs no further restart"
}

// wasSkipped reports whether the node is done without having been drained or restarted, for example
// because the roll's condition did not hold.
func (e journalEntry) wasSkipped() bool {
	return e.state == StateDone && e.data.LeftRunning && e.data.After == ""
}

// outdatedTextBytes limits each text about an outdated node, because a report has a size limit.
const outdatedTextBytes = 600

// restartWouldUpdate answers the condition ConditionOutdated.
func (c *restartCondition) restartWouldUpdate(ctx context.Context, id string) (bool, error) {
	if c.outdated == nil {
		return false, &TroubleError{
			Node: id,
			Why:  "nothing tells whether a node of this cluster is outdated",
			Hint: "give the recipe a probe outdated, then `tidal roll resume`",
		}
	}

	outdated, err := c.outdated(ctx, id)
	if err != nil {
		return false, &TroubleError{Node: id, Why: fmt.Sprintf("it is unknown whether node %s is outdated: %v", id, err)}
	}
	if outdated.Procedure != "" {
		c.emit(Event{Event: "note", Node: id, Note: "it is outdated, but a restart now would not change that"})
		return false, nil
	}
	if outdated.Why != "" {
		c.emit(Event{Event: "note", Node: id, Note: "it is outdated: " + outdated.Why})
	}
	return outdated.Why != "", nil
}

// stillOutdated asks all nodes at the end of a roll. It leaves out a node that the operator has skipped and
// that gives no answer, because that one may be switched off on purpose.
func (c *restartCondition) stillOutdated(ctx context.Context) []reports.OutdatedNode {
	if c.outdated == nil {
		return nil
	}

	ids := slices.Sorted(slices.Values(c.plan.Expected()))
	nodes := make([]reports.OutdatedNode, len(ids))
	AskEach(ids, func(i int, id string) {
		outdated, err := c.outdated(ctx, id)
		nodes[i].Node = id
		nodes[i].Why = clip.Fit(outdated.Why, outdatedTextBytes)
		nodes[i].Procedure = clip.Fit(outdated.Procedure, outdatedTextBytes)
		if err != nil && slices.Contains(c.plan.Rolled(), id) {
			nodes[i].Unknown = clip.Fit(err.Error(), outdatedTextBytes)
		}
	})

	return slices.DeleteFunc(nodes, func(n reports.OutdatedNode) bool { return n.Why == "" && n.Unknown == "" })
}
