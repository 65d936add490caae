package operate

import (
	"context"
	"errors"
	"fmt"
	"time"

	"tidal/node/api"
	"tidal/roll"
	"tidal/roll/clusterview"
	"tidal/roll/plans"
	"tidal/roll/recipe"
)

// This file has the steps of a roll that applies a change, such as new certificates. The owner of the change calls them.

// UnfinishedDelivery returns the open roll that delivers the certificates in dir, and its plan. The
// plan is nil if no roll is open. It fails if the open roll has another purpose, or if its operator
// is known to be still running.
func (w *Session) UnfinishedDelivery(ctx context.Context, dir string) (api.Roll, *plans.Plan, error) {
	last, err := w.Journal.Roll(ctx, 0)
	if api.CodeOf(err) == api.CodeRollNotFound {
		return last, nil, nil
	}
	if err != nil || !last.Status.Open() {
		return last, nil, err
	}
	p, err := PlanOf(&last)
	if err != nil {
		return last, nil, err
	}
	_, isAbandoned := last.Alone()
	isRunning := last.Status == api.RollRunning && w.SeesProcess() && !isAbandoned
	if p.Options.Certificates != dir || isRunning {
		message := fmt.Sprintf("roll %d of %s is %s, and only one roll goes on at a time", last.ID, last.By, last.Status)
		return last, nil, lockError(&api.Error{Code: api.CodeRollLocked, Message: message})
	}
	return last, p, w.cluster.checkResume(last.ID, p)
}

// ResumeDelivery takes over a roll that UnfinishedDelivery has returned, and runs it.
func (w *Session) ResumeDelivery(ctx context.Context, r api.Roll, p *plans.Plan) error {
	r, err := w.takeOver(ctx, r)
	if err != nil {
		return lockError(fmt.Errorf("resume the roll: %w", err))
	}
	_, err = w.run(ctx, r, p)
	return err
}

// StartDelivery plans and runs a roll of another system without a question. The plan's checks must pass only if the
// roll restarts a node.
func (w *Session) StartDelivery(ctx context.Context, o plans.Options, restarts bool) error {
	view, err := unverifiable{w.cluster, w.Recipe.Config}.View(ctx)
	if err != nil {
		return err
	}
	p, err := w.planFromView(ctx, view, o, nil)
	if err != nil {
		return err
	}
	if err = Refusal(p); err != nil && restarts {
		return err
	}

	r, err := w.begin(ctx, p)
	if err != nil {
		return err
	}
	_, err = w.run(ctx, r, p)
	return err
}

// addDelivery gives a runner the change that its plan asks for, if any. It goes by the plan alone, so it works whichever
// command has started or resumed the roll.
func (w *Session) addDelivery(ctx context.Context, r *roll.Runner) error {
	if r.Plan.Options.Certificates == "" {
		return nil
	}
	if w.Recipe == nil {
		return errors.New("the plan delivers certificates, which needs the recipe of another system")
	}

	change, err := w.NewDelivery(ctx, w.Recipe, w.Target.Files(), r.Plan, r.Hold())
	if err != nil {
		return err
	}
	r.Change = change

	if change.RepairsProbes() {
		r.System = unverifiable{w.cluster, w.Recipe.Config}
		r.Canary = nil
	}
	return nil
}

// unverifiable is a cluster whose probes may all fail, because its certificates have expired.
type unverifiable struct {
	roll.System

	config *recipe.Config
}

// View returns a view even if no node answers. The checks of a roll then still forbid a restart.
func (u unverifiable) View(ctx context.Context) (*clusterview.View, error) {
	view, err := u.System.View(ctx)
	silence, isSilent := errors.AsType[*recipe.SilentError](err)
	if !isSilent {
		return view, err
	}
	view = &clusterview.View{Kind: clusterview.KindGeneric, Cluster: u.config.Name, At: time.Now(), Quorum: silence.Nodes}
	for _, n := range u.config.TLS() {
		view.Nodes = append(view.Nodes, clusterview.Node{ID: n.Node, Silent: silence.Why})
	}
	return view, nil
}
