package roll

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"tidal/roll/internal/machine"
)

// This file completes a patch that needs no reboot. The services on the machine may still run the files
// that the patch has replaced, so each such service restarts while it is drained.

// These are the values of Outcome.RestartedBy.
const (
	restartedByPackage  = "a package"
	restartedByHandover = "its handover"
)

// hasNothingToPatch reports whether a machine is known to need neither a patch, a reboot nor a restart. It
// is then not even drained, because a drain of a leader costs its clients something. With a hook it is
// patched in any case, because the hook may be what offers the packages. It fails if the patch would
// fail, so that the node is not drained in vain.
func (r *Runner) hasNothingToPatch(ctx context.Context, stop *pendingStop) (bool, error) {
	hasHook := func(runner *Runner) bool { return runner.Before != nil || runner.After != nil }
	companionHasHook := slices.ContainsFunc(stop.companions, func(c *companion) bool { return hasHook(c.runner) })
	if !r.patcher.completesPatches() || hasHook(r) || companionHasHook {
		return false, nil
	}

	hasUpgrades, err := MachineOf(stop.node).HasPendingUpgrades(ctx)
	if errors.Is(err, machine.ErrPackageManagerFails) {
		return false, &TroubleError{Node: stop.node.ID, Why: fmt.Sprintf("the machine of node %s cannot be patched, because %v", stop.node.ID, err)}
	}

	hasNoUpgrades := !hasUpgrades && err == nil
	return hasNoUpgrades && r.Plan.Options.If != "" && r.needsNoRestart(ctx, stop), nil
}

// needsNoRestart reports whether a machine is known to need no reboot, and its nodes to run no replaced file.
func (r *Runner) needsNoRestart(ctx context.Context, stop *pendingStop) bool {
	if needed, err := r.condition.needsRestart(ctx, stop.node); needed || err != nil {
		return false
	}

	mayBeOutdated := func(c *companion) bool { return !c.runner.patcher.isKnownToBeCurrent(ctx, c.node) }
	return r.patcher.isKnownToBeCurrent(ctx, stop.node) && !slices.ContainsFunc(stop.companions, mayBeOutdated)
}

// patchMachine patches the machine of some drained nodes. It repeats their checks before and after the installation.
func (r *Runner) patchMachine(ctx context.Context, stop *pendingStop) error {
	beforeInstall := func(ctx context.Context) error { return r.recheckDrainedMachine(ctx, stop) }
	if err := r.patcher.patch(ctx, stop.node, r.unitsOnMachine(stop), beforeInstall); err != nil {
		return err
	}

	// The checks replace what the stop knows of each node.
	before := map[*Runner][]Node{r: {stop.node}}
	for _, c := range stop.companions {
		before[c.runner] = append(before[c.runner], c.node)
	}

	err := r.recheckDrainedMachine(ctx, stop)
	if _, hasRestarted := errors.AsType[*retryError](err); !hasRestarted {
		return err
	}

	for runner, nodes := range before {
		runner.patcher.noteRestartsByPackage(ctx, runner.System, nodes)
	}
	return &retryError{"a package has restarted a node on its machine"}
}

// noteRestartsByPackage compares nodes with their state right before the installation. A node that does not answer now
// is left out, because its cause is unknown.
func (p *patcher) noteRestartsByPackage(ctx context.Context, cluster System, nodes []Node) {
	v, err := cluster.View(ctx)
	if err != nil {
		return
	}

	for _, before := range nodes {
		now, isListed := v.Node(before.ID)
		isComparable := isListed && before.Live() && now.Live()
		if isComparable && now.Incarnation != before.Incarnation {
			p.restartedBy.Store(before.ID, restartedByPackage)
		}
	}
}

func (r *Runner) unitsOnMachine(stop *pendingStop) []string {
	units := []string{r.patcher.unitOf(stop.node.ID)}
	for _, c := range stop.companions {
		units = append(units, c.runner.patcher.unitOf(c.OtherNode))
	}
	return slices.DeleteFunc(units, func(unit string) bool { return unit == "" })
}

// restartReplacedServices restarts those nodes on a patched machine that run replaced files, and records
// that the others keep running. It returns the journal entry of the node in hand.
//
// The companions go first, and each is back before the next one stops. For example, Patroni then starts beside
// an etcd that serves.
func (r *Runner) restartReplacedServices(ctx context.Context, stop *pendingStop) (journalEntry, error) {
	packages := r.patcher.listPackages(ctx, stop.node)
	packages.addOtherServices(ctx, stop.node, r.unitsOnMachine(stop))

	err := forEachCompanion(stop.companions, func(c *companion) error {
		if err := c.runner.restartIfReplacedOrDown(ctx, c.node, c.batch(), patchData{}); err != nil {
			return err
		}
		if !c.runner.records.entryOf(c.OtherNode).data.Patch.ServiceOnly {
			return nil
		}
		return c.awaitRecovery(ctx)
	})
	if err == nil {
		err = r.restartIfReplacedOrDown(ctx, stop.node, stop.batch, packages)
	}
	return r.records.entryOf(stop.node.ID), err
}

// restartIfReplacedOrDown restarts the service of a drained node if it runs a replaced file. If that is unknown,
// the node keeps running, and the report says so.
//
// A node that has been down all along is started, as a reboot or a plain roll would do. Otherwise the roll would wait
// for a node that nothing brings back.
func (r *Runner) restartIfReplacedOrDown(ctx context.Context, n Node, batch []string, found patchData) error {
	if !n.Live() && !r.mustAnswer(n.ID) {
		r.emit(Event{Event: "note", Node: n.ID, Note: "it is down, so its restart command runs"})
		return r.restartService(ctx, n, batch, found)
	}

	file, err := r.patcher.replacedFile(ctx, n)
	if err != nil {
		found.ReplacedUnknown = err.Error()
	}
	if file == "" {
		return r.recordTouchedAndLeftRunning(ctx, n, found)
	}

	found.Replaced = file
	r.emit(Event{Event: "note", Node: n.ID, Note: "it needs a restart, because " + file + " was replaced"})
	return r.restartService(ctx, n, batch, found)
}

// restartService repeats the checks for a drained node, and restarts it without its machine.
func (r *Runner) restartService(ctx context.Context, n Node, batch []string, found patchData) error {
	found.ServiceOnly = true

	checked, err := r.recheck(ctx, n, batch)
	if err != nil {
		return err
	}
	stop := &pendingStop{node: checked, passed: time.Now(), batch: batch}
	data := nodeData{Before: checked.Incarnation, Patch: found}
	if err = r.record(ctx, n.ID, StateStop, data, "without a reboot"); err != nil {
		return err
	}
	return r.restart(ctx, stop, data)
}
