package roll

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"

	"tidal/node/api"
	"tidal/node/kit/clip"
)

// TroubleError is the reason that a roll paused.
type TroubleError struct {
	Node string // empty if no particular node is the cause
	Why  string
	Hint string // advice for the operator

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
func (r *Runner) finish(ctx context.Context, err error) (*Report, error) {
	if ctx.Err() != nil {
		return nil, context.Cause(ctx)
	}

	// Build the report of this run, together with that of the earlier runs.
	r.counter.sample(ctx)
	report := r.counter.report(r.Roll.ID, r.Plan)
	report.Epoch = r.Roll.Epoch
	if r.Change == nil {
		report.NotRestarted = r.records.leftRunning()
	}
	report.Outcomes = r.records.outcomes()
	if err == nil {
		report.Outdated = r.condition.stillOutdated(ctx)
	}
	r.comparison.addTo(report)
	r.addNeighbours(report)
	report.limitPackages()
	r.canaryWatch.addTo(report)
	r.earlier.addTo(report)
	report.noteUnmeasured()
	report.noteLongRestarts()
	report.noteCaveats(&r.Plan.Options)

	if errors.Is(err, ErrTaken) {
		report.Status = "taken"
		return report, err
	}

	// Decide whether the roll is done, aborted or paused.
	end := api.RollChange{Epoch: r.Roll.Epoch, Status: api.RollDone}
	var trouble *TroubleError
	switch {
	case err == nil:
		if c := r.Plan.traits().checkRefused(r.question(nil)); c.Level == Block {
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

	report.GoesBack = end.Status == api.RollDone && r.Plan.Options.goesBack()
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

// explainPause completes trouble.Hint for a roll that pauses. It also notes in report whether a
// failure caused the pause, and at which node.
func (r *Runner) explainPause(trouble *TroubleError, report *Report) {
	if trouble.Hint == "" {
		trouble.Hint = "fix the cause, then continue with `tidal roll resume`, or end the roll with `tidal roll abort`"
	}
	stopped := r.records.stoppedNodes()
	report.Failed = !trouble.requested
	report.PausedForLostWrites = trouble.isAboutLostWrites
	if slices.Contains(stopped, trouble.Node) {
		report.FailedNode = trouble.Node
	}

	if closed := r.closedTablesThatExplain(trouble, report); len(closed) > 0 {
		trouble.Hint = "the refusals are probably those of " + FirstItems("table ", closed, ", ") + ", which an unfinished restore has closed: " +
			closedTablesHint + "; then `tidal roll resume`"
		return
	}

	isOrdinaryRoll := r.main == nil && r.Change == nil
	failedOrUpgrades := report.Failed || r.Plan.Options.Binary != ""
	// Going back brings no write back.
	mayWantBack := isOrdinaryRoll && len(stopped) > 0 && failedOrUpgrades && !trouble.isAboutLostWrites
	if mayWantBack || r.Plan.Options.goesBack() {
		trouble.Hint += ". " + r.rollbackHint(report)
	}
}

// closedTablesThatExplain returns the closed tables, if the roll has paused for refusals of the kind
// that such tables cause. The nodes cannot count those apart, but the release is then hardly to blame.
func (r *Runner) closedTablesThatExplain(trouble *TroubleError, report *Report) []string {
	refusals := r.Plan.traits().checkRefused(r.question(nil))
	pausedForRefusals := refusals.Level == Block && trouble.Hint == refusals.Hint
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
	undrainFailure := "" // the last failure to release a claim
	for _, id := range r.claims.claimedNodes() {
		r.claims.stopRenewing(id)
		if undrainErr := r.claims.undrainUnstopped(ctx, id); undrainErr != nil {
			note := fmt.Sprintf(r.Plan.traits().undrainFailed, undrainErr)
			undrainFailure = "node " + id + ": " + note
			r.emit(Event{Event: "note", Node: id, Note: note})
		}
	}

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
	r.mu.Lock()
	defer r.mu.Unlock()
	switch {
	case isAborted && undoFailure != "":
		return &TroubleError{Why: "asked to abort, but " + undoFailure, Hint: "mend the cause, then run `tidal roll abort` again"}
	case r.mu.stopRequest == api.RollAskAbort && undrainFailure != "" && !r.Plan.traits().claimsExpire:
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
