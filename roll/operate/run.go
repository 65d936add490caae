package operate

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"tidal/node/api"
	"tidal/node/kit/clip"
	"tidal/node/kit/fault"
	"tidal/node/kit/shelltext"
	"tidal/roll"
	"tidal/roll/plans"
	"tidal/roll/reports"
)

// run executes a roll, and prints its events and its report. The report may be nil.
func (w *Session) run(ctx context.Context, r api.Roll, p *plans.Plan) (*reports.Report, error) {
	progress, endProgress := w.Display.Follow()
	defer endProgress()
	w.Display.Notef("roll %d is run by %s", r.ID, r.By)

	runner := w.runner(r, p, progress.Message)
	runner.AcceptLoss = w.acceptsLoss
	runner.Say = progress.Event
	runner.Stop = ctx.Done()
	runner.Unheard = progress.Unheard

	// A signal must not cancel the run. It pauses the roll through Stop instead.
	report, err := w.execute(context.WithoutCancel(ctx), runner)
	printErr := progress.Finish(p, report, err == nil)
	if _, isPaused := errors.AsType[*roll.TroubleError](err); isPaused {
		w.warnOfPausedPoolers(context.WithoutCancel(ctx), &r)
	}
	if err != nil {
		// printErr is not needed here. If the output has failed during the roll, that has paused
		// the roll, and err says so.
		return report, rollError(r.ID, err)
	}

	// A rollback that --rollback-on-failure has made ends with an error even if it succeeds, because the upgrade has
	// failed.
	if isAutomaticRollback(p) {
		return report, rolledBackError(p)
	}

	if advice := w.cluster.nextStep(ctx, p); advice != "" {
		w.Display.Notef("%s", advice)
	}
	return report, cmp.Or(checkAllWentBack(p), checkChangeIsInEffect(p, report), printErr)
}

// runner returns the runner of a roll. The caller sets Say and Stop.
func (w *Session) runner(r api.Roll, p *plans.Plan, tell func(string)) *roll.Runner {
	out := &roll.Runner{
		System:  w.cluster,
		Journal: w.Journal,
		Plan:    p,
		Roll:    r,
		By:      r.By,
		Hooks:   w.hooksOf(p, r.ID),
	}
	w.cluster.prepare(out, tell)
	w.checkChangesBeforeEachStop(out)
	return out
}

// execute runs a roll, together with its parts in the clusters that share the machines. If it
// cannot get the lock of one of those clusters, it pauses the roll at once.
func (w *Session) execute(ctx context.Context, main *roll.Runner) (*reports.Report, error) {
	// The journal already shows the roll as running, so each failure before Run has to pause it.
	if err := w.addDelivery(ctx, main); err != nil {
		return nil, pauseUnstarted(ctx, main, err)
	}

	tell := func(text string) {
		main.Say(roll.Event{Event: "note", Roll: main.Roll.ID, Time: time.Now().UTC(), Note: text})
	}
	release := w.cluster.HoldLock(ctx, main, tell)
	defer release()
	locks := w.heldLocks()

	// Every cluster on the same hosts is watched. Only those with a node on a rebooted machine are locked too, and only
	// for those is a failure more than a warning.
	main.Neighbours = map[string]*roll.Runner{}
	neighbours := map[string]cluster{}
	main.Watched = map[string]roll.System{}
	for _, name := range w.clustersOnSameHosts(main.Plan) {
		hasPart := slices.Contains(NeighboursOf(main.Plan), name)
		n, err := w.openNeighbour(name)
		if err != nil && hasPart {
			return nil, pauseUnstarted(ctx, main, err)
		}
		if err != nil {
			tell(fmt.Sprintf("warning: cluster %s is not watched: %v", name, err))
			continue
		}
		defer n.Journal.Close()

		neighbours[name] = n.cluster
		main.Watched[name] = n.cluster
		if !hasPart {
			continue
		}

		part, p, err := n.lockAsNeighbour(ctx, main, w.Target.ShortName())
		if err != nil {
			return nil, pauseUnstarted(ctx, main, fmt.Errorf("take the lock of cluster %s: %w", name, err))
		}
		// Discard the messages about changed commands. A part's plan lists no commands, so there is
		// nothing to compare with.
		main.Neighbours[name] = n.runner(part, p, func(string) {})

		releaseNeighbour := n.cluster.HoldLock(ctx, main.Neighbours[name], tell)
		defer releaseNeighbour()
		locks = append(locks, n.heldLocks()...)
	}

	w.checkBystandersBeforeEachReboot(main, neighbours)

	// The guard keeps the locks up while a command runs, even if this process is killed.
	return main.Run(w.withGuard(ctx, locks))
}

// pauseUnstarted pauses the main roll when an error has kept its runner from starting. It also
// pauses the parts in the neighbours that were locked so far. Each of these rolls keeps its last
// report.
func pauseUnstarted(ctx context.Context, main *roll.Runner, cause error) error {
	pause := func(r *roll.Runner) error {
		end := api.RollChange{
			Epoch:  r.Roll.Epoch,
			Status: api.RollPaused,
			Why:    clip.To(cause.Error(), api.MaxRollText),
			Data:   r.Roll.Report,
		}
		_, err := r.Journal.ChangeRoll(ctx, api.RollEnd, r.Roll.ID, end)
		return err
	}
	all := []error{&roll.TroubleError{Why: cause.Error(), Hint: "fix the cause, then `tidal roll resume`, or end the roll with `tidal roll abort`"}}
	for _, part := range main.Neighbours {
		all = append(all, pause(part))
	}
	return errors.Join(append(all, pause(main))...)
}

// rollError attaches the exit code and hint to the error of a run.
func rollError(id uint64, err error) error {
	_, paused := errors.AsType[*roll.TroubleError](err)
	_, isUntold := errors.AsType[*roll.UntoldError](err)
	switch {
	case err == nil:
		return nil
	case paused:
		return fault.WithCode(fault.Paused, fmt.Errorf("roll %d is paused: %w", id, err))
	case errors.Is(err, roll.ErrAborted):
		return fault.WithCode(fault.Aborted, fmt.Errorf("roll %d: %w", id, err))
	case isUntold:
		return fmt.Errorf("roll %d is done: %w", id, err)
	// A node has not installed its binary. The usual exit code 7 would wrongly say that nothing has
	// changed.
	case api.CodeOf(err) == api.CodeCheckFailed:
		return fault.WithCode(fault.Failed, fmt.Errorf("roll %d: %w", id, err))
	case errors.Is(err, roll.ErrTaken):
		return fault.WithHint(fault.WithCode(fault.Locked, fmt.Errorf("roll %d: %w: this command stops here, and has done nothing since", id, err)), "`tidal roll status` shows who has the roll now")
	}
	return fmt.Errorf("roll %d: %w", id, err)
}

// checkChangeIsInEffect fails a finished roll that is known to have left a node without the change that it was to apply.
func checkChangeIsInEffect(p *plans.Plan, report *reports.Report) error {
	if err := checkNoneOutdated(p, report); err != nil || report == nil {
		return err
	}

	var names []string
	for i := range report.Outcomes {
		if report.Outcomes[i].StillReplaced != "" {
			names = append(names, report.Outcomes[i].Node)
		}
	}
	if len(names) == 0 {
		return checkPatchIsComplete(report)
	}

	err := fmt.Errorf("roll %d is done, but the patch is not in effect on %s", report.Roll, strings.Join(names, ", "))
	hint := "let the recipe's restart end all processes of the node's unit, or reboot those machines with --command reboot-ssh"
	return fault.WithHint(fault.WithCode(fault.Failed, err), hint)
}

// checkPatchIsComplete fails a finished roll that has left upgrades out or other services unpatched, or that cannot tell
// whether its patch is in effect.
func checkPatchIsComplete(report *reports.Report) error {
	var gaps []string
	hint := "let the roll's login run `sudo sh`, and give a recipe the value unit; then repeat the roll"
	for i := range report.Outcomes {
		outcome := &report.Outcomes[i]
		if len(outcome.OtherServices) > 0 {
			gaps = append(gaps, fmt.Sprintf("on the machine of node %s, the patch is not in effect for %s", outcome.Node, strings.Join(outcome.OtherServices, ", ")))
			hint = "restart those services when that is safe, or reboot their machines with --command reboot-ssh"
		}
		if outcome.KeptBack != "" {
			gaps = append(gaps, fmt.Sprintf("on the machine of node %s, apt keeps back the upgrades of %s", outcome.Node, outcome.KeptBack))
			hint = "`apt-get --simulate dist-upgrade` there shows what they need; install them, or put them on hold with `apt-mark hold`"
		}
		if outcome.ReplacedUnknown != "" {
			gaps = append(gaps, fmt.Sprintf("it is unknown whether node %s still runs replaced files: %s", outcome.Node, outcome.ReplacedUnknown))
		}
		if outcome.KeptBackUnknown != "" {
			gaps = append(gaps, fmt.Sprintf("it is unknown whether the machine of node %s keeps upgrades back: %s", outcome.Node, outcome.KeptBackUnknown))
		}
		if outcome.OtherServicesUnknown != "" {
			gaps = append(gaps, fmt.Sprintf("it is unknown whether other services beside node %s run replaced files: %s", outcome.Node, outcome.OtherServicesUnknown))
		}
	}
	if len(gaps) == 0 {
		return nil
	}

	err := fmt.Errorf("roll %d is done, but %s", report.Roll, strings.Join(gaps, "; "))
	return fault.WithHint(fault.WithCode(fault.Degraded, err), hint)
}

// CheckEnded fails unless a roll that is no longer running is done, and its change is in effect. report may be nil.
func CheckEnded(r *api.Roll, report *reports.Report) error {
	switch r.Status {
	case api.RollPaused:
		return rollError(r.ID, &roll.TroubleError{Why: r.Why, Hint: HintOfPause(r)})
	case api.RollAborted:
		return fault.WithCode(fault.Aborted, fmt.Errorf("roll %d was aborted: %s", r.ID, r.Why))
	case api.RollDone:
		if p, unreadable := PlanOf(r); unreadable == nil {
			return checkChangeIsInEffect(p, report)
		}
	case api.RollRunning:
	}
	return nil
}

// HintOfPause says how to go on with a paused roll. The journal lacks that advice if an earlier release has paused it.
func HintOfPause(r *api.Roll) string {
	report := lastReport(r)

	switch {
	case report.FailedNode != "" && len(nodesOnTrial(r)) > 0:
		return "`tidal status` shows how to go on"
	case report.Hint != "":
		return report.Hint
	}
	return "continue with `tidal roll resume`, or end the roll with `tidal roll abort`"
}

// checkNoneOutdated fails a finished roll with --if outdated, unless all its nodes are known to be up to date.
func checkNoneOutdated(p *plans.Plan, report *reports.Report) error {
	if p.Options.If != plans.ConditionOutdated || report == nil {
		return nil
	}

	var names []string
	for _, n := range report.Outdated {
		if slices.Contains(p.Rolled(), n.Node) {
			names = append(names, n.Node)
		}
	}
	if len(names) == 0 {
		return nil
	}
	err := fmt.Errorf("roll %d is done, but the change is not known to be in effect on %s", report.Roll, strings.Join(names, ", "))
	return fault.WithHint(fault.WithCode(fault.Failed, err), "`tidal status --cluster "+shelltext.Quote(p.Cluster)+"` shows why these nodes are outdated")
}
