package operate

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"strings"
	"time"

	"tidal/node/api"
	"tidal/node/kit/clip"
	"tidal/node/kit/fault"
	"tidal/node/kit/poll"
	"tidal/node/rules/trial"
	"tidal/roll"
	"tidal/roll/clusterview"
	"tidal/roll/plans"
	"tidal/roll/reports"
	"tidal/roll/store"
)

// anyRefusals is the default of --max-refusals in a rollback. Crashing nodes refuse requests, and
// that is no reason to leave them on the binary that crashes.
const anyRefusals = math.MaxInt32

// Rollback returns the upgraded nodes to their previous binary, after a confirmation.
func (w *Session) Rollback(ctx context.Context, request Request) error {
	pending, err := w.requestedRollback(request)
	if err != nil {
		return err
	}
	w.announce()
	return pending.confirmAndRun(ctx)
}

// PreviewRollback is Preview for a rollback.
func (w *Session) PreviewRollback(ctx context.Context, request Request, outFile string) error {
	pending, err := w.requestedRollback(request)
	if err != nil {
		return err
	}
	return pending.dryRun(ctx, outFile)
}

// requestedRollback returns the rollback that a request asks for.
func (w *Session) requestedRollback(request Request) (*pendingRollback, error) {
	o, err := optionsOf(request, w.Target)
	if err != nil {
		return nil, err
	}
	if err = dropCondition(request, &o); err != nil {
		return nil, err
	}
	if request.MaxRefusals == nil && o.MaxRefusals == 0 {
		o.MaxRefusals = anyRefusals
	}

	// newRollback refuses another system, for which the advice below would be wrong.
	pending, err := w.newRollback(o)
	if err != nil {
		return nil, err
	}
	if o.Driver != plans.DriverInPlace {
		return nil, fault.WithHint(fault.Usagef("%s: only nodes that restart in place keep their previous binary, and the driver is %s", request.Origin, o.Driver),
			"put the old binary back on every node, and roll with --upgrade-to")
	}
	return pending, nil
}

// dryRun prints the plan of the rollback, and fails wherever the rollback itself would be refused.
func (b *pendingRollback) dryRun(ctx context.Context, outFile string) error {
	last, err := b.newestRoll(ctx)
	if err != nil {
		return err
	}
	if err = checkNoOpenRestart(&last); err != nil {
		return err
	}

	// A rollback would pause a running upgrade, but is refused beside a running rollback.
	if trial.IsRollback(last.Plan) {
		if _, err = b.awaitIdleRoll(ctx); err != nil {
			return err
		}
	}

	p, err := b.plan(ctx)
	if err != nil {
		return err
	}
	if err = b.preview(p, outFile); err != nil {
		return err
	}
	return b.checkTargets(ctx, p)
}

// checkNoOpenRestart fails if the newest roll is open and has sent no binary. The operator probably
// wants to undo that roll, but a rollback would undo an earlier upgrade that works.
func checkNoOpenRestart(last *api.Roll) error {
	p, unreadable := PlanOf(last)
	if last.Status.Open() && unreadable == nil && p.Options.Binary == "" {
		err := fmt.Errorf("roll %d is %s, and has sent no binary that a rollback could take back", last.ID, last.Status)
		return fault.WithHint(fault.WithCode(fault.Locked, err), "end it with `tidal roll abort`; a rollback then undoes the last roll with --binary")
	}
	return nil
}

// pendingRollback is a rollback that has not begun. Its steps are retried for up to --stall,
// because the nodes may be crashing.
type pendingRollback struct {
	*Session

	nodes    *store.Cluster
	options  plans.Options
	view     *clusterview.View       // the newest view of the cluster
	answers  map[string]api.Programs // the last answer of each node
	problems map[string]error        // the errors of the nodes that did not answer the last time
}

func (w *Session) newRollback(o plans.Options) (*pendingRollback, error) {
	nodes, err := w.cluster.binaries(w.Command)
	return &pendingRollback{Session: w, nodes: nodes, options: o, answers: map[string]api.Programs{}}, err
}

// confirmAndRun asks the operator for confirmation once, and runs the rollback. Normally it shows
// the plan first. A running upgrade has to pause before there can be a plan, so in that case the
// question comes first.
func (b *pendingRollback) confirmAndRun(ctx context.Context) error {
	last, err := b.newestRoll(ctx)
	if err != nil {
		return b.Display.NotBegun(err)
	}
	if err = checkNoOpenRestart(&last); err != nil {
		return b.Display.NotBegun(err)
	}

	running, unreadable := PlanOf(&last)
	upgradeIsRunning := last.Status == api.RollRunning && unreadable == nil && running.Options.Undoes == 0
	if !upgradeIsRunning {
		return b.planAndRun(ctx, b.Display.ConfirmPlan)
	}

	what := fmt.Sprintf("Roll %d of %s will be stopped, and the nodes of cluster %s that it has upgraded will be restarted.", last.ID, last.By, running.Cluster)
	if err = b.Display.Confirm(what, running.Cluster); err != nil {
		return b.Display.NotBegun(err)
	}

	// Ask for a pause, because an abort would make the nodes install the binary that they run on
	// trial.
	if _, err = b.askToStop(ctx, last, api.RollAskPause); err != nil {
		return b.Display.NotBegun(err)
	}
	return b.planAndRun(ctx, alreadyConfirmed)
}

func alreadyConfirmed(*plans.Plan) error { return nil }

// planAndRun plans the rollback, ends an open roll, and runs the rollback. The open roll stays as
// it is if the rollback is refused.
func (b *pendingRollback) planAndRun(ctx context.Context, confirm func(*plans.Plan) error) error {
	// The plan needs to know how far the last roll has got, so that roll must stand still first.
	last, err := b.awaitIdleRoll(ctx)
	if err != nil {
		return b.Display.NotBegun(err)
	}
	p, err := b.plan(ctx)
	if err != nil {
		return b.Display.NotBegun(err)
	}

	if last.Status.Open() {
		b.Display.Notef("the rollback ends roll %d, which is %s", last.ID, last.Status)
	}

	// A rollback without a restart needs no consent. It still runs, unless it only repeats the last one, because it has
	// to end an open roll and to appear in the history.
	if len(p.Rolled()) == 0 {
		b.Display.Notef("no node needs a restart to go back")
		before, unreadable := PlanOf(&last)
		repeatsLastRoll := unreadable == nil && last.Status == api.RollDone && before.Options.Undoes == p.Options.Undoes
		if repeatsLastRoll && len(before.Options.Skip) <= len(p.Options.Skip) {
			return b.Display.NotBegun(checkAllWentBack(p)) // the history has this rollback already
		}
	} else if err = b.approve(ctx, p, confirm); err != nil {
		return b.Display.NotBegun(err)
	}

	// The journal is on the nodes, which may be crashing, so the start is retried.
	var r api.Roll
	err = b.retry(ctx, func() (err error) {
		r, err = b.beginAfter(ctx, last.ID, p)
		return finalUnlessOutage(err)
	})
	if err != nil {
		return b.Display.NotBegun(err)
	}

	_, err = b.run(ctx, r, p)
	return err
}

// beginAfter ends the roll with the id previous if it is still open, and begins the rollback with
// the plan p. It is safe to call again after an error. That matters because a node may crash after
// a step has taken effect, but before it has answered.
func (b *pendingRollback) beginAfter(ctx context.Context, previous uint64, p *plans.Plan) (api.Roll, error) {
	newest, err := b.Journal.Roll(ctx, 0)
	if err != nil {
		return newest, fmt.Errorf("find the last roll: %w", err)
	}
	hasBegun := newest.ID > previous && newest.By == b.operator && newest.Status == api.RollRunning
	if hasBegun {
		return newest, nil
	}
	if newest.ID == previous && newest.Status.Open() {
		if err = b.endToGoBack(ctx, newest); err != nil {
			return newest, lockError(fmt.Errorf("end roll %d: %w", previous, err))
		}
	}
	return b.begin(ctx, p)
}

// newestRoll returns the newest roll, or the zero roll if there is none.
func (b *pendingRollback) newestRoll(ctx context.Context) (api.Roll, error) {
	var newest api.Roll
	err := b.retry(ctx, func() (err error) {
		newest, err = b.Journal.Roll(ctx, 0)
		if err == nil || api.CodeOf(err) == api.CodeRollNotFound {
			return nil
		}
		return finalUnlessOutage(fmt.Errorf("find the last roll: %w", err))
	})
	return newest, err
}

// approve shows the plan, asks the operator, and has the nodes check the binary.
func (b *pendingRollback) approve(ctx context.Context, p *plans.Plan, confirm func(*plans.Plan) error) error {
	if err := b.showAndCheck(p); err != nil {
		return err
	}
	if err := confirm(p); err != nil {
		return err
	}
	return b.checkTargets(ctx, p)
}

// awaitIdleRoll returns the newest roll, or the zero roll if there is none. If another operator is
// running that roll, it waits until the operator has been silent for long enough to count as gone.
// It fails if a heartbeat arrives meanwhile.
func (b *pendingRollback) awaitIdleRoll(ctx context.Context) (api.Roll, error) {
	var last api.Roll
	var longestSilence time.Duration
	err := poll.Until(ctx, api.RollSilence+b.options.Stall, retryInterval, func(ctx context.Context) (err error) {
		if last, err = b.newestRoll(ctx); err != nil {
			return &poll.FinalError{Err: err}
		}

		silence, gone := last.Alone()
		if last.Status != api.RollRunning || gone || last.By == b.operator {
			return nil
		}

		running := fault.WithCode(fault.Locked, fmt.Errorf("roll %d of %s is running", last.ID, last.By))

		// The silence gets shorter only if a heartbeat has arrived, so the operator is alive.
		if silence < longestSilence {
			return &poll.FinalError{Err: fault.WithHint(running, "stop it with `tidal roll pause`, and repeat this command")}
		}
		longestSilence = silence
		return running
	})
	return last, err
}

// endToGoBack aborts an open roll to make way for the rollback. The history keeps the cause of a failure.
func (b *pendingRollback) endToGoBack(ctx context.Context, r api.Roll) error {
	failure := trialFailure(&r, b.answers)
	if pause := lastReport(&r); pause.Failed {
		failure = pause.Why
	}
	return b.endUnconfirmed(ctx, r, cmp.Or(failure, "ended for a rollback by "+b.operator), failure != "")
}

// endUnconfirmed aborts an open roll in such a way that the nodes do not install the binary that
// they run on trial. If failed is set, no later roll makes them do so either.
func (w *Session) endUnconfirmed(ctx context.Context, r api.Roll, why string, failed bool) error {
	report := lastReport(&r)
	r, err := w.takeOver(ctx, r)
	if err != nil {
		return err
	}
	w.releaseClaims(ctx, &r, w.operator) // Claims that cannot be released expire by themselves.
	w.undoHooks(ctx, &r)                 // A failure has been reported, and must not hold up the way back.

	// The nodes read this report from the journal. GoesBack keeps them from installing the binary that they run on
	// trial.
	report.Status = string(api.RollAborted)
	report.Why = why
	report.Failed = failed
	report.GoesBack = true
	data, err := json.Marshal(report)
	if err != nil {
		return err
	}
	end := api.RollChange{Epoch: r.Epoch, Status: api.RollAborted, Why: clip.To(why, api.MaxRollText), Data: data}
	_, err = w.Journal.ChangeRoll(ctx, api.RollEnd, r.ID, end)
	return err
}

// owesRollback reports whether a roll with --rollback-on-failure has failed, and its rollback has
// not begun. r must be the newest roll.
func owesRollback(r *api.Roll) bool {
	p, err := PlanOf(r)
	if err != nil {
		return false
	}
	report := lastReport(r)
	isUpgrade := p.Options.Undoes == 0
	wantsRollback := p.Options.RollbackOnFailure && isUpgrade
	rollbackIsPending := r.Status.Open() || report.GoesBack
	return wantsRollback && report.Failed && rollbackIsPending
}

// runOrGoBack runs a roll, and follows a failure with a rollback if the plan asks for that.
func (w *Session) runOrGoBack(ctx context.Context, r api.Roll, p *plans.Plan) error {
	report, err := w.run(ctx, r, p)
	failed := report != nil && report.Failed && !errors.Is(err, roll.ErrTaken)
	interrupted := ctx.Err() != nil
	wantsRollback := p.Options.RollbackOnFailure && p.Options.Undoes == 0
	if !failed || interrupted || !wantsRollback {
		return err
	}
	return w.goBackAfterFailure(ctx, report, p.Options)
}

// goBackAfterFailure rolls a failed upgrade back, with the upgrade's own options.
func (w *Session) goBackAfterFailure(ctx context.Context, failure *reports.Report, o plans.Options) error {
	w.Display.Notef("roll %d has failed, and is rolled back: %s", failure.Roll, failure.Why)

	// The rollback is meant to finish unattended, so it pauses neither after some nodes nor for refused requests.
	o.PauseAfter = 0
	o.MaxRefusals = anyRefusals
	pending, err := w.newRollback(o)
	if err != nil {
		return err
	}

	// Even a successful rollback returns an error here, the one of rolledBackError, which has the code fault.Aborted.
	err = pending.planAndRun(ctx, alreadyConfirmed)
	if err == nil { // The history has this rollback already.
		return rolledBackError(&plans.Plan{Options: plans.Options{Undoes: failure.Roll}})
	}
	if fault.CodeOf(err) == fault.Aborted {
		return err
	}

	// Replace the rollback's exit code. A refused rollback has the code 7, which means that nothing
	// has changed, but the failed upgrade may have changed nodes.
	return fault.WithCode(fault.Paused, fmt.Errorf("roll %d has failed, and its rollback is not complete: %w", failure.Roll, err))
}

// isAutomaticRollback reports whether --rollback-on-failure has made this plan.
func isAutomaticRollback(p *plans.Plan) bool {
	return p.Options.RollbackOnFailure && p.Options.Undoes != 0
}

// rolledBackError returns the error for an upgrade that has failed, once the rollback that
// --rollback-on-failure has made is done.
func rolledBackError(rollback *plans.Plan) error {
	upgrade := rollback.Options.Undoes
	if stuck := nodesSkippedFor(rollback, skipCannotGoBack); len(stuck) > 0 {
		err := fmt.Errorf("node %s could not go back to the binary from before roll %d", strings.Join(stuck, ", "), upgrade)
		return fault.WithHint(fault.WithCode(fault.Paused, err), sendOldBinaryHint)
	}

	err := fmt.Errorf("roll %d has failed and was rolled back: its nodes run their old binary", upgrade)
	return fault.WithHint(fault.WithCode(fault.Aborted, err), fmt.Sprintf("`tidal roll show %d` has the cause", upgrade))
}
