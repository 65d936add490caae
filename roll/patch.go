package roll

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"tidal/node/kit/clip"
	"tidal/roll/clusterview"
	"tidal/roll/internal/machine"
	"tidal/roll/plans"
	"tidal/roll/remote"
)

// This file patches machines, and completes a patch that needs no reboot. The services on the machine may then still
// run the files that the patch has replaced, so each such service restarts while it is drained.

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

	// Copy the nodes first, because the next check overwrites them. Their old incarnations show which of them a package
	// has restarted.
	before := map[*Runner][]clusterview.Node{r: {stop.node}}
	for _, c := range stop.companions {
		before[c.runner] = append(before[c.runner], c.node)
	}

	err := r.recheckDrainedMachine(ctx, stop)
	if _, hasRestarted := errors.AsType[*retryError](err); !hasRestarted {
		return err
	}

	// The checks have found a new incarnation. The report names its cause, and the machine's steps begin again.
	for runner, nodes := range before {
		runner.patcher.noteRestartsByPackage(ctx, runner.System, nodes)
	}
	return &retryError{"a package has restarted a node on its machine"}
}

// noteRestartsByPackage compares nodes with their state right before the installation. A node that does not answer now
// is left out, because its cause is unknown.
func (p *patcher) noteRestartsByPackage(ctx context.Context, cluster System, nodes []clusterview.Node) {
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
// that the others keep running. It returns the journal entry of stop.node.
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
func (r *Runner) restartIfReplacedOrDown(ctx context.Context, n clusterview.Node, batch []string, found patchData) error {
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
func (r *Runner) restartService(ctx context.Context, n clusterview.Node, batch []string, found patchData) error {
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

// Service restarts a node without its machine, and knows its systemd unit.
type Service interface {
	Driver
	// Unit returns the name of the node's unit, or "" if that is unknown.
	Unit(node string) string
}

// These limit what the journal and the report list for one machine.
const (
	storedPackages = 100
	storedServices = 30
)

// patchData holds the results of a node's patch. The journal stores it.
type patchData struct {
	// ServiceOnly is set if the node restarts without its machine, and Replaced names any file that causes that.
	ServiceOnly bool   `json:"service_only,omitempty"`
	Replaced    string `json:"replaced,omitempty"`
	// ReplacedUnknown is the reason why tidal could not look for such a file.
	ReplacedUnknown string `json:"replaced_unknown,omitempty"`
	// StillReplaced names a replaced file that the node runs even after that restart.
	StillReplaced string `json:"still_replaced,omitempty"`

	// RestartedBy is set if something else than the roll's own command is known to have restarted the node.
	RestartedBy string `json:"restarted_by,omitempty"`

	// The packages are recorded for the node in whose name the machine is patched.
	Packages        []string `json:"packages,omitempty"`
	MorePackages    int      `json:"more_packages,omitempty"`
	PackagesUnknown string   `json:"packages_unknown,omitempty"`
	KeptBack        string   `json:"kept_back,omitempty"`
	KeptBackUnknown string   `json:"kept_back_unknown,omitempty"`
	// OtherServices lists the units without a node that still run a replaced file.
	OtherServices        []string `json:"other_services,omitempty"`
	OtherServicesUnknown string   `json:"other_services_unknown,omitempty"`
}

// patcher patches the machines of one cluster, and finds out what that has done. It stops no node.
type patcher struct {
	// driver is the roll's driver if that uses PresetPatch. Otherwise it is nil, and nothing is patched.
	driver  *Exec
	service Service // It may be nil.
	plan    *plans.Plan
	// since is the time from which an installed package counts as the work of the roll.
	since time.Time

	emit      func(Event)
	checkStop func(ctx context.Context) error

	// restartedBy maps a node to a value of patchData.RestartedBy. Several nodes may be rolled at once.
	restartedBy sync.Map
}

// patchingDriver returns the driver if it uses PresetPatch, and otherwise nil.
func patchingDriver(driver Driver) *Exec {
	command, isCommand := driver.(*Exec)
	if !isCommand || command.Preset != plans.PresetPatch {
		return nil
	}
	return command
}

// earliestPatchTime returns the time from which a roll may have installed packages, for a run that begins now. The
// journal may have another clock than this machine, and an earlier run may have patched already.
func earliestPatchTime(rollBegan time.Time) time.Time {
	now := time.Now()
	if !rollBegan.IsZero() && rollBegan.Before(now) {
		return rollBegan
	}
	return now
}

func (p *patcher) patches() bool { return p.driver != nil }

// completesPatches reports whether the roll patches machines, and can look at what that has done.
func (p *patcher) completesPatches() bool { return p.patches() && p.service != nil }

// patch upgrades the packages on a node's machine, if the roll uses PresetPatch. The reboot is a separate step, so that
// the checks can be repeated between the two. units are those of all nodes on the machine.
//
// Not every package can be kept from restarting its service, so the installation counts as a stop, and recheck must
// permit it.
func (p *patcher) patch(ctx context.Context, n clusterview.Node, units []string, recheck func(context.Context) error) error {
	// A refusal repeats the whole step, so this note shows which attempt has changed the machine. It appears only once,
	// because an installation that waits for a lock is tried every few seconds, and each note would hide that wait.
	announceInstallation := sync.OnceFunc(func() {
		p.emit(Event{Event: "note", Node: n.ID, Note: "the downloads are complete, and the installation begins"})
	})

	shell := shellOf(n)
	shell.Process.MayStopNode = true

	var refusal error
	err := machine.New(shell).Patch(ctx, machine.PatchOptions{
		Limit:          p.driver.Limit,
		RollBegan:      p.since,
		ProtectedUnits: units,
		OnStart: func() {
			p.emit(Event{Event: "note", Node: n.ID, Note: "its machine is being patched"})
		},
		OnWait: func(what string) {
			p.emit(Event{Event: "wait", Node: n.ID, Note: "waiting for " + what})
		},
		CheckStop: p.checkStop,
		BeforeInstall: func(ctx context.Context) error {
			refusal = recheck(ctx)
			if refusal == nil {
				announceInstallation()
			}
			return refusal
		},
	})

	// An error of the checks is returned as it is. Only the patch's own failure gets the advice below.
	failed, hasFailed := errors.AsType[*remote.CommandError](err)
	if !hasFailed || refusal != nil {
		return err
	}
	failed.Command = "the patch"
	failed.Output = machine.CauseOfFailure(failed.Output)
	trouble := notRestarted(n.ID, failed)
	trouble.Hint = machine.LogOfFailedPatch + " on that machine has the whole output; mend the cause, then continue with `tidal roll resume`. " +
		"After `tidal roll abort` instead, its packages may stay half installed"
	if errors.Is(err, machine.ErrPatchUnseen) {
		trouble.Hint = "the patch may still be running on the machine, so do not reboot it; `tidal roll resume` waits for it, and picks up its result"
	}
	return trouble
}

// listKeptBack asks the machine of node n for the upgrades that a patch has left out.
func (p *patcher) listKeptBack(ctx context.Context, n clusterview.Node) patchData {
	packages, err := MachineOf(n).KeptBackPackages(ctx)
	if err != nil {
		return patchData{KeptBackUnknown: clip.Fit(err.Error(), remote.OutputShown)}
	}
	return patchData{KeptBack: clip.Fit(strings.Join(packages, ", "), remote.OutputShown)}
}

// unitOf returns the systemd unit of a node, or "" if that is unknown.
func (p *patcher) unitOf(id string) string {
	if p.service == nil {
		return ""
	}
	return p.service.Unit(id)
}

// checkNotPatching keeps a roll from rebooting a machine on which an aborted roll has left a patch running. It passes if
// the machine cannot answer, because tidal could not have started a patch on such a machine either.
func checkNotPatching(ctx context.Context, n clusterview.Node) error {
	if isPatching, err := MachineOf(n).IsPatching(ctx); err != nil || !isPatching {
		return nil //nolint:nilerr // See above.
	}
	return &TroubleError{
		Node: n.ID,
		Why:  "a patch of an earlier roll is still running on the machine of node " + n.ID,
		Hint: "a reboot would leave its packages half installed; wait until it has ended, then `tidal roll resume`",
	}
}

// listPackages asks the machine of node n what it has installed since the roll began, and what it has left out.
func (p *patcher) listPackages(ctx context.Context, n clusterview.Node) patchData {
	if !p.completesPatches() {
		return patchData{}
	}

	found := p.listKeptBack(ctx, n)
	packages, err := MachineOf(n).PackagesInstalledSince(ctx, p.since)
	if err != nil {
		found.PackagesUnknown = err.Error()
		return found
	}

	stored := min(len(packages), storedPackages)
	found.Packages = packages[:stored]
	found.MorePackages = len(packages) - stored
	return found
}

// addOtherServices records the services on a machine that still run a replaced file, except for ownUnits. The roll
// restarts none of them, because it cannot know when that is safe.
func (d *patchData) addOtherServices(ctx context.Context, n clusterview.Node, ownUnits []string) {
	services, err := MachineOf(n).ServicesWithReplacedFiles(ctx)
	if err != nil {
		d.OtherServicesUnknown = clip.Fit(err.Error(), remote.OutputShown)
	}

	services = slices.DeleteFunc(services, func(service string) bool {
		return slices.Contains(ownUnits, service) || slices.Contains(ownUnits, strings.TrimSuffix(service, ".service"))
	})
	d.OtherServices = services[:min(len(services), storedServices)]
}

// replacedFile returns a file that the service of node n still runs although it was replaced, or "".
func (p *patcher) replacedFile(ctx context.Context, n clusterview.Node) (string, error) {
	unit := p.unitOf(n.ID)
	if unit == "" {
		return "", errors.New("the recipe names no systemd unit that its restart would restart")
	}

	file, err := MachineOf(n).ReplacedFile(ctx, unit)
	return clip.Fit(file, remote.OutputShown), err
}

// isKnownToBeCurrent reports whether node n is up, and certainly runs no replaced file.
func (p *patcher) isKnownToBeCurrent(ctx context.Context, n clusterview.Node) bool {
	file, err := p.replacedFile(ctx, n)
	runsNoReplacedFile := file == "" && err == nil
	return n.Live() && runsNoReplacedFile
}

// confirmServiceRestart looks again at a node that has restarted because of a replaced file. A restart command
// may leave processes of the unit running, as `patronictl restart` does.
func (p *patcher) confirmServiceRestart(ctx context.Context, id string, found *patchData) {
	if cause, isKnown := p.restartedBy.Load(id); isKnown {
		found.RestartedBy, _ = cause.(string)
	}

	at := slices.IndexFunc(p.plan.Nodes, func(n plans.Planned) bool { return n.Node == id })
	if !found.ServiceOnly || at < 0 {
		return
	}

	file, err := p.replacedFile(ctx, clusterview.Node{ID: id, Address: p.plan.Nodes[at].Host})
	if err != nil {
		found.ReplacedUnknown = err.Error()
	}
	found.StillReplaced = file
}
