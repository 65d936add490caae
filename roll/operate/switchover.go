package operate

import (
	"context"
	"fmt"

	"tidal/node/kit/fault"
	"tidal/roll/plans"
)

// A switchover is a roll whose options have a Switchover. Start and Preview take it like any other.

// switchoverOptions takes from the operator's file only what concerns a handover. Whatever else it says about rolls, such
// as a preset or a hook around a restart, must not apply.
func (w *Session) switchoverOptions(request Request) (plans.Options, error) {
	withoutPreset := w.Target
	withoutPreset.Roll.Command = ""
	withoutPreset.Roll.Driver = ""
	ofRoll, err := optionsOf(request, withoutPreset)
	if err != nil {
		return plans.Options{}, err
	}

	if w.Recipe == nil {
		err = fault.Usagef("%s: the nodes of a tidal cluster have no single leader, because each table has its own owner", request.Origin)
		return plans.Options{}, fault.WithHint(err, "`tidal tables handover NAME --to NODE` moves one table, and `tidal node drain NODE` all tables of a node")
	}
	if err = w.Recipe.Config.CheckCanSwitchOver(); err != nil {
		return plans.Options{}, err
	}

	return w.cluster.fitOptions(request, plans.Options{
		Switchover:         request.Switchover,
		Skip:               ofRoll.Skip,
		MaxUnavailable:     1,
		Stall:              ofRoll.Stall,
		MaxRefusals:        ofRoll.MaxRefusals,
		AllowUnavailable:   ofRoll.AllowUnavailable,
		AllowDataLoss:      ofRoll.AllowDataLoss,
		Disposable:         ofRoll.Disposable,
		HookBeforeHandover: ofRoll.HookBeforeHandover,
		HookAfterHandover:  ofRoll.HookAfterHandover,
	})
}

// nounFor returns the operator's word for what a plan does.
func nounFor(p *plans.Plan) string {
	if p.Options.Switchover != nil {
		return "switchover"
	}
	return "roll"
}

// nothingToDoText is the message for a plan that rolls no node.
func nothingToDoText(p *plans.Plan) string {
	if wanted := p.Options.Switchover; wanted != nil {
		return "node " + wanted.To + " leads already, and serves"
	}
	return "there is nothing to roll"
}

// PlanSwitchover is Plan for a switchover to a node.
func (t *Background) PlanSwitchover(ctx context.Context, successor string) (*plans.Plan, error) {
	request := emptyRequest(t.Session.Target)
	request.Switchover = &plans.Switchover{To: successor}

	o, err := t.Session.switchoverOptions(request)
	if err != nil {
		return nil, err
	}
	p, err := t.Session.plan(ctx, o, nil)
	if err != nil {
		return nil, err
	}
	return p, Refusal(p)
}

// StartSwitchover is Start for a switchover to a node.
func (t *Background) StartSwitchover(ctx context.Context, successor string) (string, error) {
	p, err := t.PlanSwitchover(ctx, successor)
	if err != nil {
		return "", err
	}
	if len(p.Rolled()) == 0 {
		return nothingToDoText(p), nil
	}

	r, err := t.Session.begin(ctx, p)
	if err != nil {
		return "", err
	}
	t.begin(ctx, r, p)
	return fmt.Sprintf("the switchover to %s has begun, as roll %d", successor, r.ID), nil
}
