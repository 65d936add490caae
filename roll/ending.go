package roll

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"

	"tidal/node/api"
	"tidal/node/kit/clip"
	"tidal/node/kit/phrase"
	"tidal/roll/checks"
	"tidal/roll/plans"
	"tidal/roll/reports"
)

// TroubleError is the reason that a roll paused.
type TroubleError struct {
	Node string // empty if no particular node is the cause
	Why  string
	Hint string // advice for the operator
	// FailedSuccessor is set if that node has taken over a leadership, and has not served.
	FailedSuccessor string

	requested bool // the operator wanted this pause
	byCrash   bool // a crash of the node could explain the problem
	// isAboutLostWrites is set if the cluster has lost writes of the canary.
	isAboutLostWrites bool
}

// Error implements error.
func (e *TroubleError) Error() string { return e.Why }

// Advice implements fault.Advised.
func (e *TroubleError) Advice() string { return e.Hint }

// UntoldError is a failure to record a roll's end in the journal.
type UntoldError struct {
	Err  error
	Hint string // advice for the operator
}

// Error implements error.
func (e *UntoldError) Error() string {
	return fmt.Sprintf("the journal could not be updated, and still shows the roll as running: %v", e.Err)
}

// Advice implements fault.Advised.
func (e *UntoldError) Advice() string { return e.Hint }

// Unwrap returns the journal's error.
func (e *UntoldError) Unwrap() error { return e.Err }

var (
	// ErrAborted is returned when a roll was aborted on request, and has given up its drains.
	ErrAborted = errors.New("the roll was aborted, and no node is kept from owning tables")
	// ErrTaken is returned to a runner whose roll was taken over or unlocked.
	ErrTaken = errors.New("another operator holds the roll now")
	// errStopRequested ends the work on a node that was not stopped yet, after a request to pause
	// or abort.
	errStopRequested = errors.New("asked to stop")
)

// finish builds the report and records the end of the run in the journal.
func (r *Runner) finish(ctx context.Context, err error) (*reports.Report, error) {
	// A run whose caller has cancelled it records no end, so the roll stays open for a takeover.
	if ctx.Err() != nil {
		return nil, context.Cause(ctx)
	}

	// Build the report of this run, together with that of the earlier runs.
	r.counter.Sample(ctx)
	report := r.counter.Report(r.Roll.ID)
	report.Epoch = r.Roll.Epoch
	if wanted := r.Plan.Options.Switchover; wanted != nil && err == nil {
		report.Leader = wanted.To
	}
	if r.Change == nil && r.Plan.Options.Switchover == nil {
		report.NotRestarted = r.records.leftRunning()
	}
	report.Outcomes = r.records.outcomes()
	if err == nil && r.Plan.Options.Switchover == nil {
		report.Outdated = r.condition.stillOutdated(ctx)
	}
	r.comparison.addTo(report)
	r.handovers.addTo(report)
	r.addNeighbours(report)
	report.LimitPackages()
	r.canaryWatch.addTo(report)
	r.earlier.AddTo(report)
	report.AddNotes(&r.Plan.Options)

	// The journal belongs to the new operator now, and would refuse this run's end.
	if errors.Is(err, ErrTaken) {
		report.Status = "taken"
		return report, err
	}

	// Decide whether the roll is done, aborted or paused.
	end := api.RollChange{Epoch: r.Roll.Epoch, Status: api.RollDone}
	var trouble *TroubleError
	switch {
	case err == nil:
		// Requests may have been refused since the last check, so the final count can still pause the roll.
		if c := checks.Refusals(r.question(nil)); c.Level == checks.Block {
			trouble = &TroubleError{Why: c.Detail, Hint: c.Hint}
			err = trouble
		}
	case errors.Is(err, ErrAborted):
		end.Status = api.RollAborted
		end.Why = "asked for"
	case !errors.As(err, &trouble):
		trouble = &TroubleError{Why: err.Error()}
	}
	if trouble != nil {
		end.Status = api.RollPaused
		end.Why = trouble.Why
		r.explainPause(trouble, report)
		report.Hint = clip.Fit(trouble.Hint, api.MaxRollText)
		err = trouble
	}

	report.GoesBack = end.Status == api.RollDone && r.Plan.Options.GoesBack()
	report.Status = string(end.Status)
	report.Why = end.Why
	data, encodeErr := json.Marshal(report)
	if encodeErr != nil {
		return report, errors.Join(err, fmt.Errorf("write the report: %w", encodeErr))
	}
	end.Data = data
	end.Why = clip.Fit(end.Why, api.MaxRollText)

	// Record the end in the journal, which also releases the lock.
	if _, endErr := r.Journal.ChangeRoll(ctx, api.RollEnd, r.Roll.ID, end); isLockLost(endErr) {
		err = ErrTaken // the new operator deals with the original error
	} else if endErr != nil {
		untold := &UntoldError{Err: endErr, Hint: untoldHint(end.Status)}
		if trouble != nil {
			trouble.Hint = untold.Hint
		}
		err = errors.Join(err, untold)
	}
	return report, err
}

// actionOn returns what the roll has done to a node that is done. One that the roll meant to leave running
// may have restarted all the same, through a switchover or the script of a package.
func (n *nodeRecords) actionOn(planned *plans.Planned) reports.Action {
	data := n.entryOf(planned.Node).data
	hasSameProcess := data.After == "" || !n.sources.hasRestartedSincePlan(planned.Node, data.After, data.Source)
	switch {
	case data.LeftRunning && hasSameProcess:
		return reports.LeftRunning
	case !data.LeftRunning && !data.Patch.ServiceOnly && n.plan.Options.Reboots():
		return reports.Rebooted
	}
	return reports.Restarted
}

// leftRunning returns the nodes that were not restarted because the roll's condition did not hold.
func (n *nodeRecords) leftRunning() []string {
	var ids []string
	for i := range n.plan.Nodes {
		if planned := &n.plan.Nodes[i]; planned.Skip == "" && n.actionOn(planned) == reports.LeftRunning {
			ids = append(ids, planned.Node)
		}
	}
	return slices.Sorted(slices.Values(ids))
}

// outcomes returns the result for each finished node, if the roll reboots machines.
func (n *nodeRecords) outcomes() []reports.Outcome {
	if !n.plan.Options.Reboots() {
		return nil
	}

	var outcomes []reports.Outcome
	for i := range n.plan.Nodes {
		planned := &n.plan.Nodes[i]
		entry := n.entryOf(planned.Node)
		if entry.state != StateDone {
			continue
		}
		patch := entry.data.Patch
		outcomes = append(outcomes, reports.Outcome{
			Node:            planned.Node,
			Action:          n.actionOn(planned),
			RestartedBy:     patch.RestartedBy,
			OtherServices:   patch.OtherServices,
			Replaced:        patch.Replaced,
			ReplacedUnknown: patch.ReplacedUnknown,
			StillReplaced:   patch.StillReplaced,
			Packages:        patch.Packages,
			MorePackages:    patch.MorePackages,
			PackagesUnknown: patch.PackagesUnknown,
			KeptBack:        patch.KeptBack,
			KeptBackUnknown: patch.KeptBackUnknown,

			OtherServicesUnknown: patch.OtherServicesUnknown,
		})
	}
	slices.SortFunc(outcomes, func(a, b reports.Outcome) int { return cmp.Compare(a.Node, b.Node) })
	return outcomes
}

// addNeighbours adds the results of the other clusters on the machines to a report.
func (r *Runner) addNeighbours(report *reports.Report) {
	for _, name := range slices.Sorted(maps.Keys(r.Neighbours)) {
		ofNeighbour := r.Neighbours[name].finalReport
		if ofNeighbour == nil {
			continue
		}
		for _, outcome := range ofNeighbour.Outcomes {
			outcome.Node = name + "/" + outcome.Node
			report.Outcomes = append(report.Outcomes, outcome)
		}
		report.LongestHold = reports.LongerHold(report.LongestHold, ofNeighbour.LongestHold)
		for _, note := range ofNeighbour.NotCompared {
			report.NotCompared = append(report.NotCompared, "in cluster "+name+" "+note)
		}
		for _, loss := range ofNeighbour.AcceptedLosses {
			report.AcceptedLosses = append(report.AcceptedLosses, loss+" in cluster "+name)
		}
		for _, outdated := range ofNeighbour.Outdated {
			outdated.Node = name + "/" + outdated.Node
			report.Outdated = append(report.Outdated, outdated)
		}
	}
}

// explainPause completes trouble.Hint for a roll that pauses. It also notes in report whether a
// failure caused the pause, and at which node.
func (r *Runner) explainPause(trouble *TroubleError, report *reports.Report) {
	if trouble.Hint == "" {
		trouble.Hint = "fix the cause, then continue with `tidal roll resume`, or end the roll with `tidal roll abort`"
	}

	stopped := r.records.stoppedNodes()
	report.Failed = !trouble.requested
	report.FailedSuccessor = trouble.FailedSuccessor
	report.PausedForLostWrites = trouble.isAboutLostWrites
	if slices.Contains(stopped, trouble.Node) {
		report.FailedNode = trouble.Node
	}

	if closed := r.closedTablesThatExplain(trouble, report); len(closed) > 0 {
		trouble.Hint = "the refusals are probably those of " + phrase.FirstItems("table ", closed, ", ") + ", which an unfinished restore has closed: " +
			checks.ClosedTablesHint + "; then `tidal roll resume`"
		return
	}

	// The way back is offered only if a node was restarted. It would not help after lost writes, because it restores
	// none.
	isOrdinaryRoll := r.main == nil && r.Change == nil
	failedOrUpgrades := report.Failed || r.Plan.Options.Binary != ""
	mayWantBack := isOrdinaryRoll && len(stopped) > 0 && failedOrUpgrades && !trouble.isAboutLostWrites
	if mayWantBack || r.Plan.Options.GoesBack() {
		trouble.Hint += ". " + r.rollbackHint(report)
	}
}

// closedTablesThatExplain returns the closed tables, if the roll has paused for refusals of the kind
// that such tables cause. The nodes cannot count those apart, but the release is then hardly to blame.
func (r *Runner) closedTablesThatExplain(trouble *TroubleError, report *reports.Report) []string {
	refusals := checks.Refusals(r.question(nil))
	pausedForRefusals := refusals.Level == checks.Block && trouble.Hint == refusals.Hint
	if !pausedForRefusals || report.ByReason[api.CodeNotReady] != report.Refused {
		return nil
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.mu.closedTables
}

// untoldHint returns the hint for an UntoldError. s is the status that could not be recorded in the
// journal.
func untoldHint(s api.RollStatus) string {
	var next string
	switch s {
	case api.RollPaused:
		next = "`tidal roll resume`, from where all nodes can be reached"
	case api.RollDone:
		next = "`tidal roll resume`, which records that the roll is done"
	case api.RollAborted:
		next = "`tidal roll abort`"
	case api.RollRunning: // A run never ends with this status.
	}
	return fmt.Sprintf("its lock is free within %s: then %s", api.RollSilence, next)
}

// giveUp undrains the nodes whose claims the roll holds and undoes their hooks, after err has ended the
// run. It returns err, except that it turns errStopRequested into the error for a pause or an abort.
func (r *Runner) giveUp(ctx context.Context, err error) error {
	if ctx.Err() != nil {
		return err
	}

	// Each renewal ends before its undrain, because a late one would drain the node again.
	undrainFailure := "" // the last failure to release a claim
	for _, id := range r.claims.claimedNodes() {
		r.claims.stopRenewing(id)
		if undrainErr := r.claims.undrainUnstopped(ctx, id); undrainErr != nil {
			note := fmt.Sprintf(traitsOf(r.Plan).undrainFailed, undrainErr)
			undrainFailure = "node " + id + ": " + note
			r.emit(Event{Event: "note", Node: id, Note: note})
		}
	}

	// The hooks are undone after the drains, which reverses the order in which the roll took those steps.
	r.mu.Lock()
	isAborted := errors.Is(err, errStopRequested) && r.mu.stopRequest == api.RollAskAbort
	r.mu.Unlock()
	undoFailure := ""
	if !errors.Is(err, ErrTaken) { // The new operator may be working on those nodes.
		undoFailure = r.hook.undoAll(ctx, isAborted)
	}

	if !errors.Is(err, errStopRequested) {
		return err
	}

	// An abort that leaves a hook or a lasting drain behind becomes a pause, so that the operator can repeat it.
	r.mu.Lock()
	defer r.mu.Unlock()
	switch {
	case isAborted && undoFailure != "":
		return &TroubleError{Why: "asked to abort, but " + undoFailure, Hint: "mend the cause, then run `tidal roll abort` again"}
	case r.mu.stopRequest == api.RollAskAbort && undrainFailure != "" && !traitsOf(r.Plan).claimsExpire:
		return &TroubleError{Why: "asked to abort, but a node is still drained: " + undrainFailure, Hint: "fix the undrain command, then run `tidal roll abort` again"}
	case r.mu.stopRequest == api.RollAskAbort:
		return ErrAborted
	}
	return &TroubleError{
		Why:       cmp.Or(r.mu.stopReason, "asked to pause"),
		Hint:      "continue with `tidal roll resume`, or end the roll with `tidal roll abort`",
		requested: true,
	}
}

// reportLateRequest tells the operator if a request to pause or abort came too late, because the
// last node was already being restarted.
func (r *Runner) reportLateRequest() {
	r.mu.Lock()
	ask := r.mu.stopRequest
	r.mu.Unlock()
	if ask != "" {
		r.emit(Event{Event: "note", Note: "asked to " + ask + " when no node was left to roll: all are done"})
	}
}

// checkStop returns errStopRequested if the roll was asked to pause or abort, or if its output no
// longer reaches the operator. If ctx has ended, it returns the cause.
func (r *Runner) checkStop(ctx context.Context) error {
	if r.main != nil {
		return r.main.checkStop(ctx)
	}

	select {
	case <-ctx.Done():
		return context.Cause(ctx)
	case <-r.Stop:
		r.requestStop(api.RollAskPause, "")
	default:
	}
	if r.Unheard != nil {
		if err := r.Unheard(); err != nil {
			r.requestStop(api.RollAskPause, err.Error())
		}
	}

	r.mu.Lock()
	ask := r.mu.stopRequest
	isNewRequest := r.mu.stopRequest != r.mu.announced
	r.mu.announced = ask
	r.mu.Unlock()

	// The request is announced here, and not by the renewal loop that receives it, because that
	// loop must not block on the terminal.
	if isNewRequest {
		r.emit(Event{Event: "note", Note: "asked to " + ask + ": a node that was stopped already is finished first"})
	}
	if ask != "" {
		return errStopRequested
	}
	return nil
}

// requestStop records a request to stop the roll. The parameter what is api.RollAskPause or
// api.RollAskAbort. The parameter why gives the reason, and is "" if an operator has made the
// request.
func (r *Runner) requestStop(what, why string) {
	if r.main != nil {
		r.main.requestStop(api.RollAskPause, "asked to "+what+" through cluster "+r.Plan.Cluster)
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.mu.stopRequest == "" || what == api.RollAskAbort {
		r.mu.stopRequest = what
		r.mu.stopReason = why
	}
}
