package operate

import (
	"context"
	"errors"
	"fmt"

	"tidal/node/api"
	"tidal/node/kit/clip"
	"tidal/node/kit/fault"
	"tidal/roll"
	"tidal/roll/checkname"
)

// checkEarlierLosses returns a check if a node of another system still lacks what it has lost in an aborted roll.
func (w *Session) checkEarlierLosses(ctx context.Context, p *roll.Plan) []roll.Check {
	if !w.Target.IsGeneric() {
		return nil
	}

	losses, err := roll.EarlierLosses(ctx, w.Journal, w.cluster)
	if err != nil {
		detail := "not checked: whether a node has lost anything in an aborted roll: " + err.Error()
		return []roll.Check{{Name: checkname.Losses, Level: roll.Unknown, Detail: detail}}
	}
	return p.CheckEarlierLosses(losses)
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

	var losses []roll.EarlierLoss
	if w.Target.IsGeneric() {
		if losses, err = roll.EarlierLosses(ctx, w.Journal, w.cluster); err != nil {
			return err
		}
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
	p, err := roll.NewPlan(v, roll.Options{Skip: v.IDs()})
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
