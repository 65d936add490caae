package operate

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"tidal/node/api"
	"tidal/node/kit/clip"
	"tidal/node/kit/fault"
	"tidal/node/kit/poll"
	"tidal/node/rules/trial"
	"tidal/roll"
	"tidal/roll/checks"
	"tidal/roll/plans"
)

// findOpenRoll returns the roll that holds the lock. It fails if there is none.
func (w *Session) findOpenRoll(ctx context.Context, verb string) (api.Roll, error) {
	return w.findRollIf(ctx, verb, func(r *api.Roll) bool { return r.Status.Open() })
}

// findRollIf announces the cluster, and returns its newest roll. It fails if applies returns false for
// that roll. verb names the command in the error, as in "there is nothing to resume".
func (w *Session) findRollIf(ctx context.Context, verb string, applies func(*api.Roll) bool) (api.Roll, error) {
	w.announce()
	r, err := w.Journal.Roll(ctx, 0)
	if err != nil {
		return r, w.Display.NotBegun(fmt.Errorf("find the roll: %w", err))
	}
	if !applies(&r) {
		return r, w.Display.NotBegun(nothingTo(verb, r))
	}
	return r, nil
}

func nothingTo(verb string, r api.Roll) error {
	// If the last roll was an automatic rollback, report that the upgrade has failed. The command
	// that ran the upgrade may have died just before it could report that itself.
	p, unreadable := PlanOf(&r)
	wasRolledBack := r.Status == api.RollDone && unreadable == nil && isAutomaticRollback(p)
	if verb == "resume" && wasRolledBack {
		return rolledBackError(p)
	}
	return fault.WithHint(fault.WithCode(fault.Failed, fmt.Errorf("there is nothing to %s: roll %d is %s", verb, r.ID, r.Status)), "`tidal roll history` lists the last rolls")
}

// ResumeOptions are the flags of a resume.
type ResumeOptions struct {
	// Force takes the roll over even from an operator that is still running.
	Force bool
	// AcceptLoss is roll.Runner.AcceptLoss.
	AcceptLoss bool
}

// Resume continues a roll that is paused, or whose operator is gone. It returns the plan of the finished roll.
func (w *Session) Resume(ctx context.Context, options ResumeOptions) (*plans.Plan, error) {
	r, err := w.findRollIf(ctx, "resume", func(r *api.Roll) bool { return r.Status.Open() || owesRollback(r) })
	if err != nil {
		return nil, err
	}
	p, err := w.resumable(&r)
	if err != nil {
		return nil, w.Display.NotBegun(err)
	}

	w.warnOfPausedPoolers(ctx, &r)
	w.acceptsLoss = options.AcceptLoss

	// The upgrade has failed, and its command has ended before the rollback began. The way on is then that rollback.
	if owesRollback(&r) {
		return nil, w.goBackAfterFailure(ctx, lastReport(&r), p.Options)
	}

	r, err = w.Journal.ChangeRoll(ctx, api.RollTake, r.ID, api.RollChange{Epoch: r.Epoch, By: w.operator, Force: options.Force})
	if err != nil {
		err = lockError(fmt.Errorf("resume the roll: %w", err))
		if api.CodeOf(err) == api.CodeRollLocked {
			err = fault.WithHint(err, "`tidal roll watch` follows the roll, `tidal roll pause` pauses it, and `tidal roll resume --force` takes over at once")
		}
		return nil, w.Display.NotBegun(err)
	}
	return p, w.runOrGoBack(ctx, r, p)
}

// resumable returns the plan of roll r, or an error if this session cannot resume the roll. Call it
// before taking the roll over, so that the current operator keeps the roll if it fails.
func (w *Session) resumable(r *api.Roll) (*plans.Plan, error) {
	p, err := PlanOf(r)
	if err != nil {
		return nil, fault.WithHint(err, "resume it with the release that began it, or end it: tidal roll abort")
	}
	if err = refusePart("resume", r); err != nil {
		return p, err
	}
	return p, w.cluster.checkResume(r.ID, p)
}

// Pause asks the operator of the running roll to pause it at the next safe point. It returns the roll if the
// journal has that request, even with an error because no operator is left to follow it.
func (w *Session) Pause(ctx context.Context) (*api.Roll, error) {
	r, err := w.findOpenRoll(ctx, "pause")
	if err != nil {
		return nil, err
	}
	if r.Status == api.RollPaused {
		w.Display.Notef("roll %d is paused already", r.ID)
		return &r, nil
	}

	before := r
	if r, err = w.Journal.ChangeRoll(ctx, api.RollAsk, r.ID, api.RollChange{Ask: api.RollAskPause}); err != nil {
		return nil, lockError(fmt.Errorf("pause the roll: %w", err))
	}
	// Keep the earlier value of how long the roll's operator has been silent. The request to pause
	// came from this process, and does not show that the operator is alive.
	r.Silent = before.Silent
	if _, alone := r.Alone(); !alone {
		w.Display.Notef("roll %d pauses as soon as that is safe: `tidal roll watch` shows when%s", r.ID, w.livenessNote(&r))
	}
	return &r, w.checkOperatorAlive(&r)
}

// Abort ends the open roll, and undrains the nodes that it has not restarted yet. It returns the ended roll,
// which the caller passes to CheckAborted.
func (w *Session) Abort(ctx context.Context) (*api.Roll, error) {
	r, err := w.findOpenRoll(ctx, "abort")
	if err != nil {
		return nil, err
	}
	if err = refusePart("abort", &r); err != nil {
		return nil, err
	}
	w.warnOfPausedPoolers(ctx, &r)

	// The operator of a running roll is asked first, so that it can finish the node that it has stopped.
	if r.Status == api.RollRunning {
		if r, err = w.askToStop(ctx, r, w.requestForAbort(ctx, &r)); err != nil {
			return nil, err
		}
	}

	// The roll is still open if it is paused, or if its operator has gone. This process then ends it.
	if r.Status.Open() {
		if err = w.undo(ctx, r); err != nil {
			return nil, lockError(fmt.Errorf("abort roll %d: %w", r.ID, err))
		}
	}

	if r, err = w.Journal.Roll(ctx, r.ID); err != nil {
		return nil, err
	}
	w.Display.Notef("roll %d is %s", r.ID, r.Status)
	return &r, nil
}

// CheckAborted fails if an aborted roll has left a node down, or unable to start again.
func (w *Session) CheckAborted(ctx context.Context, r *api.Roll) error {
	return w.cluster.checkAborted(ctx, r)
}

// requestForAbort returns what to ask of the operator of the running roll r in order to abort it. An
// operator that aborts a rollback puts the newer binary back. If that binary has failed, the operator
// only pauses, and this command ends the roll.
func (w *Session) requestForAbort(ctx context.Context, r *api.Roll) string {
	if trial.IsRollback(r.Plan) && w.cluster.binaryFailure(ctx, r) != "" {
		return api.RollAskPause
	}
	return api.RollAskAbort
}

// askToStop asks the operator of roll r to pause or abort it, and returns the updated roll. It
// waits until that operator has stopped, or takes the roll over once the operator has been silent
// for long enough.
func (w *Session) askToStop(ctx context.Context, r api.Roll, ask string) (api.Roll, error) {
	if _, err := w.Journal.ChangeRoll(ctx, api.RollAsk, r.ID, api.RollChange{Ask: ask}); err != nil && api.CodeOf(err) != api.CodeConflict {
		return r, fmt.Errorf("ask %s to %s: %w", r.By, ask, err)
	}
	w.Display.Notef("%s is asked to %s, and finishes its current node first", r.By, ask)
	err := poll.Until(ctx, 10*time.Minute, time.Second, func(ctx context.Context) error {
		now, err := w.Journal.Roll(ctx, r.ID)
		if err != nil {
			return err
		}
		r = now
		if r.Status != api.RollRunning {
			return nil
		}
		// The takeover succeeds only if the operator is silent.
		taken, err := w.Journal.ChangeRoll(ctx, api.RollTake, r.ID, api.RollChange{Epoch: r.Epoch, By: w.operator})
		if err == nil {
			r = taken
			return nil
		}
		return fmt.Errorf("%s has not stopped yet", r.By)
	})
	return r, err
}

// undo takes over the open roll r, undrains its nodes and aborts it. The roll keeps its report. If
// a node cannot be undrained, and its drain would not expire by itself, the roll is left paused
// instead. Nodes install the binary that they run on trial, unless it has failed.
func (w *Session) undo(ctx context.Context, r api.Roll) error {
	if failure := w.cluster.binaryFailure(ctx, &r); failure != "" {
		w.Display.Notef("the nodes keep their old binary installed where that can start, because %s", failure)
		return w.endUnconfirmed(ctx, r, "asked for by "+w.operator+" after a failure: "+failure, true)
	}

	// The takeover comes first, because the undrains and the roll's end need its current epoch.
	by := w.operator
	r, err := w.takeOver(ctx, r)
	if err != nil {
		return err
	}

	const abortAgain = "then run `tidal roll abort` again. If a node is gone for good, `tidal roll abort --force` ends the roll without an undrain"
	stillDrained := strings.Join(w.releaseClaims(ctx, &r, by), ", ")
	r.Status = api.RollAborted
	r.Why = "asked for by " + by
	if pause := lastReport(&r); pause.FailedNode != "" {
		r.Why = clip.To(r.Why+" after a failure: "+pause.Why, api.MaxRollText)
	}

	// Each step of the cleanup runs even if an earlier one has failed. Any failure leaves the roll paused, so that the
	// abort can be repeated.
	if stillDrained != "" && !w.cluster.claims().expire {
		r.Status = api.RollPaused
		r.Why = "asked to abort by " + by + "; still drained: " + stillDrained
		err = fault.WithHint(fault.WithCode(fault.Paused, fmt.Errorf("the roll is paused; still drained: %s", stillDrained)), "fix the undrain command, "+abortAgain)
	}
	if hookErr := w.finishHandovers(ctx, &r); hookErr != nil {
		r.Status = api.RollPaused
		r.Why = clip.To("asked to abort by "+by+"; "+hookErr.Error(), api.MaxRollText)
		err = fault.WithHint(fault.WithCode(fault.Paused, fmt.Errorf("the roll is paused; %w", hookErr)), "mend the cause, "+abortAgain)
	}
	if notUndone := strings.Join(w.undoHooks(ctx, &r), ", "); notUndone != "" {
		r.Status = api.RollPaused
		r.Why = "asked to abort by " + by + "; the hook undo has failed for " + notUndone
		err = fault.WithHint(fault.WithCode(fault.Paused, fmt.Errorf("the roll is paused; the hook undo has failed for %s", notUndone)), "mend the cause, "+abortAgain)
	}
	if stuck := w.endParts(ctx, &r, func(n *Session, part api.Roll) error { return n.abortPart(ctx, part) }); stuck != nil {
		r.Status = api.RollPaused
		r.Why = clip.To("asked to abort by "+by+"; "+stuck.Error(), api.MaxRollText)
		err = fault.WithHint(fault.WithCode(fault.Paused, stuck), "fix the cause, "+abortAgain)
	}

	if lost := ReconcileReport(&r); lost != nil { // a damaged report must not prevent the abort
		w.Display.Notef("the report of the last pause is lost: %v", lost)
		r.Report = nil
	}
	_, endErr := w.Journal.ChangeRoll(ctx, api.RollEnd, r.ID, api.RollChange{
		Epoch:  r.Epoch,
		Status: r.Status,
		Why:    r.Why,
		Data:   r.Report,
	})
	return errors.Join(err, endErr)
}

// takeOver makes this process the operator of the open roll r. It does nothing if this process
// already runs the roll.
func (w *Session) takeOver(ctx context.Context, r api.Roll) (api.Roll, error) {
	if r.Status == api.RollRunning && r.By == w.operator {
		return r, nil
	}
	return w.Journal.ChangeRoll(ctx, api.RollTake, r.ID, api.RollChange{Epoch: r.Epoch, By: w.operator})
}

// releaseClaims undrains the unfinished nodes of a roll, and returns those for which that failed.
func (w *Session) releaseClaims(ctx context.Context, r *api.Roll, by string) []string {
	// These claims expire anyway, so limit the time for which a node that is down can delay the abort.
	if w.cluster.claims().expire {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, 2*poll.AnswerTime)
		defer cancel()
	}
	var stillDrained []string
	for _, n := range r.Nodes {
		if roll.State(n.State) == roll.StateDone {
			continue
		}
		if err := w.cluster.Undrain(ctx, n.Node, roll.Hold{Roll: r.ID, Epoch: r.Epoch, By: by}); err != nil {
			w.Display.Notef(w.cluster.claims().undrainFailed, n.Node, err)
			stillDrained = append(stillDrained, n.Node)
		}
	}
	return stillDrained
}

// Unlock is `tidal roll abort --force`: it ends the open roll in any state, after a confirmation. reason is a text for the
// history, or "". It returns the roll if that has ended, even with an error about a neighbour.
func (w *Session) Unlock(ctx context.Context, reason string) (*api.Roll, error) {
	r, err := w.findOpenRoll(ctx, "abort")
	if err != nil {
		return nil, err
	}

	what := fmt.Sprintf("Roll %d of %s (%s) ends in its current state, and its operator loses the lock.", r.ID, r.By, r.Status)
	if failure := w.cluster.binaryFailure(ctx, &r); failure != "" {
		w.Display.Notef("warning: unlike an abort without --force, this makes the nodes install the binary that they run on trial, although %s", failure)
	}
	w.warnOfHooksNotUndone(&r)
	if err = w.Display.Confirm(what, strconv.FormatUint(r.ID, 10)); err != nil {
		return nil, err
	}

	why := "unlocked by " + w.operator
	if reason != "" {
		why += ": " + reason
	}

	// The plan names the neighbours that must be unlocked too, so keep the roll as it was read.
	withPlan := r
	if r, err = w.Journal.ChangeRoll(ctx, api.RollUnlock, r.ID, api.RollChange{By: w.operator, Why: why}); err != nil {
		return nil, lockError(fmt.Errorf("abort roll %d: %w", withPlan.ID, err))
	}

	err = w.endParts(ctx, &withPlan, func(n *Session, part api.Roll) error {
		_, refused := n.Journal.ChangeRoll(ctx, api.RollUnlock, part.ID, api.RollChange{By: n.operator, Why: why})
		if refused == nil {
			w.Display.Notef("cluster %s is unlocked too; %s", n.Target.Name, n.cluster.claims().afterUnlock)
		}
		return refused
	})
	if err != nil {
		err = fault.WithCode(fault.Failed, fmt.Errorf("a cluster on the same machines may still be locked: %w", err))
		err = fault.WithHint(err, "run `tidal roll abort --force` with that cluster too")
	}

	w.Display.Notef("roll %d is aborted; %s", r.ID, w.cluster.claims().afterUnlock)
	return &r, err
}

// checkEarlierLosses returns a check if a node of another system still lacks what it has lost in an aborted roll.
func (w *Session) checkEarlierLosses(ctx context.Context, p *plans.Plan) []checks.Check {
	losses, err := w.cluster.earlierLosses(ctx, w.Journal)
	if err != nil {
		detail := "not checked: whether a node has lost anything in an aborted roll: " + err.Error()
		return []checks.Check{{Name: checks.Losses, Level: checks.Unknown, Detail: detail}}
	}
	return roll.CheckEarlierLosses(p, losses)
}

// AbortAndAcceptLosses ends the open roll, if there is one, and accepts what nodes have lost in aborted rolls.
// abort is the command that ends an open roll.
func (w *Session) AbortAndAcceptLosses(ctx context.Context, abort func(context.Context) error) error {
	newest, err := w.Journal.Roll(ctx, 0)
	if err != nil {
		return fmt.Errorf("find the roll: %w", err)
	}
	if newest.Status.Open() {
		if err = abort(ctx); err != nil {
			return err
		}
	}

	losses, err := w.cluster.earlierLosses(ctx, w.Journal)
	if err != nil {
		return err
	}

	switch {
	case len(losses) > 0:
		return w.recordAcceptance(ctx, losses)
	case newest.Status.Open():
		return nil
	}
	return fault.WithCode(fault.Failed, errors.New("there is nothing to abort, and no loss to accept"))
}

// recordAcceptance adds a roll of no node to the journal, because one that has ended cannot be changed. roll.EarlierLosses
// looks no further back than that.
func (w *Session) recordAcceptance(ctx context.Context, losses []roll.EarlierLoss) error {
	v, err := w.cluster.View(ctx)
	if err != nil {
		return fmt.Errorf("get the state of the cluster: %w", err)
	}
	p, err := plans.New(v, plans.Options{Skip: v.IDs()})
	if err != nil {
		return err
	}
	r, err := w.begin(ctx, p)
	if err != nil {
		return err
	}

	why := clip.To("accepted that "+losses[0].Text, api.MaxRollText)
	if _, err = w.Journal.ChangeRoll(ctx, api.RollEnd, r.ID, api.RollChange{Epoch: r.Epoch, Status: api.RollDone, Why: why}); err != nil {
		return lockError(fmt.Errorf("accept the losses: %w", err))
	}

	for _, loss := range losses {
		w.Display.Notef("accepted that %s", loss.Text)
	}
	return nil
}
