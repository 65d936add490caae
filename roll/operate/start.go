package operate

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"tidal/node/api"
	"tidal/node/kit/fault"
	"tidal/node/kit/files"
	"tidal/node/kit/sleep"
	"tidal/roll/checks"
	"tidal/roll/clusterview"
	"tidal/roll/contexts"
	"tidal/roll/pending"
	"tidal/roll/plans"
	"tidal/roll/recipe"
	"tidal/roll/store"
)

// options returns the options of a new plan, and the binary to upload or nil.
func (w *Session) options(ctx context.Context, request Request) (plans.Options, *store.Binary, error) {
	o, err := w.optionsWithoutBinary(request)
	if err != nil {
		return o, nil, err
	}
	b, err := requestedBinary(ctx, request, &o)
	return o, b, err
}

func (w *Session) optionsWithoutBinary(request Request) (plans.Options, error) {
	if request.Switchover != nil {
		return w.switchoverOptions(request)
	}

	o, err := optionsOf(request, w.Target)
	if err != nil {
		return o, err
	}
	if o, err = w.cluster.fitOptions(request, o); err != nil {
		return o, err
	}
	err = readUpgradeOptions(request, &o)
	return o, err
}

// DefaultOptions returns the options of a roll for which the operator has asked nothing in particular.
func (w *Session) DefaultOptions() (plans.Options, error) {
	return w.optionsWithoutBinary(emptyRequest(w.Target))
}

// Preview prints the plan of a roll, and saves it to outFile unless that is empty. It fails wherever
// the roll itself would be refused.
func (w *Session) Preview(ctx context.Context, request Request, outFile string) error {
	o, b, err := w.options(ctx, request)
	if err != nil {
		return err
	}
	p, err := w.plan(ctx, o, b)
	if err != nil {
		return err
	}

	// An open roll fails the dry run only after the plan was shown. The binary is uploaded only if the roll would
	// begin.
	lockErr := w.checkNoOpenRoll(ctx)
	wouldBegin := lockErr == nil && Refusal(p) == nil && len(p.Rolled()) > 0
	if wouldBegin {
		w.stageForPreview(ctx, p, b)
	}
	previewErr := w.preview(p, outFile)
	return cmp.Or(previewErr, lockErr)
}

// stageForPreview has the nodes check the binary of a dry run, and records a refusal in the plan's
// checks. Only the binary itself can tell whether it accepts a node's machine, files and data, so
// a dry run has to upload it too.
func (w *Session) stageForPreview(ctx context.Context, p *plans.Plan, b *store.Binary) {
	err := w.cluster.stage(ctx, p, b)
	if err != nil && Refusal(p) == nil {
		detail := strings.Join(strings.Fields(err.Error()), " ")
		replaceCheck(p, checks.Check{Name: checks.Binary, Level: checks.Block, Detail: detail, Hint: contexts.HintOf(err)})
	}
}

// replaceCheck gives a check of the plan a newer result.
func replaceCheck(p *plans.Plan, result checks.Check) {
	for i := range p.Checks {
		if p.Checks[i].Name == result.Name {
			p.Checks[i] = result
		}
	}
}

// checkNoOpenRoll fails if another roll holds the lock. If the journal cannot be read, the plan or
// the start of the roll reports the cause.
func (w *Session) checkNoOpenRoll(ctx context.Context) error {
	if last, err := w.Journal.Roll(ctx, 0); err == nil && last.Status.Open() {
		return lockError(&api.Error{
			Code:    api.CodeRollLocked,
			Message: fmt.Sprintf("roll %d of %s is %s, and only one roll goes on at a time%s", last.ID, last.By, last.Status, w.holderNote(&last)),
		})
	}

	err := w.cluster.CheckNoOtherRoll(ctx, func(text string) { w.Display.Notef("%s", text) })
	if _, isLocked := errors.AsType[*recipe.LockedError](err); isLocked {
		return fault.WithHint(fault.WithCode(fault.Locked, err), recipe.LockedHint)
	}
	return err
}

// preview prints the plan of a dry run, and saves it to outFile unless that is empty. It fails if a
// check blocks the plan.
func (w *Session) preview(p *plans.Plan, outFile string) error {
	if outFile != "" {
		text, err := json.MarshalIndent(p, "", "  ")
		if err != nil {
			return err
		}
		if err = files.Replace(outFile, append(text, '\n'), files.Private); err != nil {
			return fault.WithCode(fault.Config, fmt.Errorf("write the plan: %w", err))
		}
	}
	if err := w.Display.ShowPreview(p); err != nil {
		return err
	}
	return Refusal(p)
}

// plan makes a plan from a fresh view. b is the binary to upload, or nil.
func (w *Session) plan(ctx context.Context, o plans.Options, b *store.Binary) (*plans.Plan, error) {
	v, err := w.cluster.View(ctx)
	if err != nil {
		return nil, fmt.Errorf("get the state of the cluster: %w", err)
	}

	// After an interrupt every question fails, so the plan would blame a healthy cluster.
	p, err := w.planFromView(ctx, v, o, b)
	if ctx.Err() != nil {
		return nil, fmt.Errorf("make the plan: %w", ctx.Err())
	}
	return p, err
}

// planFromView makes a plan from the view v. If the roll reboots machines, the plan also covers the
// other clusters on those machines.
func (w *Session) planFromView(ctx context.Context, v *clusterview.View, o plans.Options, b *store.Binary) (*plans.Plan, error) {
	p, err := w.cluster.plan(ctx, v, o, b)
	if err != nil {
		return nil, err
	}
	p.Checks = append(p.Checks, checkCondition(&o)...)
	p.Checks = append(p.Checks, w.checkEarlierLosses(ctx, p)...)
	p.Checks = append(p.Checks, w.checkStore(ctx, v, p)...)

	// A switchover restarts no node, so it does not ask what a restart would load.
	if o.Switchover != nil {
		return p, nil
	}

	var changes pending.Summary
	findChanges(ctx, w.cluster, p.Pick(v), &o, &changes, "")
	if o.Reboots() {
		err = w.planSharedHosts(ctx, v, p, &changes)
	}
	w.planChanges(p, &changes)
	return p, err
}

// Refusal returns an error if a check blocks the plan.
func Refusal(p *plans.Plan) error {
	all := checks.Blocked(p.Checks)
	if len(all) == 0 {
		return nil
	}
	first := all[0]
	return fault.WithHint(fault.WithCode(fault.Refused, fmt.Errorf("check %s blocks the %s: %s", first.Name, nounFor(p), first.Detail)), first.Hint)
}

// Start makes and prints a plan, asks for confirmation, stages the binary and runs the roll. Unless
// planFile is empty, it runs the plan that is saved there instead of the request.
func (w *Session) Start(ctx context.Context, request Request, planFile string) error {
	o, b, err := w.options(ctx, request)
	if err != nil {
		return err
	}

	w.announce()
	// Report an open roll first: it may be the cause of a blocking check.
	if err = w.checkNoOpenRoll(ctx); err != nil {
		return w.Display.NotBegun(err)
	}

	makePlan := func() (*plans.Plan, error) { return w.choosePlan(ctx, planFile, o, b) }
	p, err := awaitPlan(ctx, makePlan, func(text string) { w.Display.Notef("%s", text) })
	if err != nil {
		return w.Display.NotBegun(err)
	}
	w.leaveChangesToQuestion(p)
	if err = w.showAndCheck(p); err != nil {
		return w.Display.NotBegun(err)
	}

	if len(p.Rolled()) == 0 {
		w.Display.Notef("%s", nothingToDoText(p))
		return w.Display.NotBegun(nil)
	}

	if err = w.Display.ConfirmPlan(p); err != nil {
		return w.Display.NotBegun(err)
	}
	p.Options.AcceptChanges(p.Pending)

	// The binary is staged before the lock is taken, so a binary that a node refuses leaves no open roll. Staging also
	// puts its version into the plan, which begin stores.
	if err = w.cluster.stage(ctx, p, b); err != nil {
		return w.Display.NotBegun(err)
	}

	r, err := w.begin(ctx, p)
	if err != nil {
		return w.Display.NotBegun(err)
	}
	return w.runOrGoBack(ctx, r, p)
}

// showAndCheck prints the plan of a roll that is about to begin, and fails if a check blocks it.
func (w *Session) showAndCheck(p *plans.Plan) error {
	if err := w.Display.ShowPlan(p); err != nil {
		return err
	}
	return Refusal(p)
}

// begin takes the lock, and stores the plan in the journal.
func (w *Session) begin(ctx context.Context, p *plans.Plan) (api.Roll, error) {
	// The journal limits the size of a plan, and a cluster of NATS may have thousands of outages. A roll
	// does not need their list, unlike that of the losses.
	const storedOutages = 100
	stored := *p
	stored.Outages = p.Outages[:min(len(p.Outages), storedOutages)]
	stored.Pending = nil // Options.Changes has their names.

	data, err := json.Marshal(&stored)
	if err != nil {
		return api.Roll{}, err
	}
	r, err := w.Journal.ChangeRoll(ctx, api.RollStart, 0, api.RollChange{By: w.operator, Data: data})
	if err != nil {
		return r, lockError(fmt.Errorf("begin the roll: %w", err))
	}
	return r, nil
}

// replanInterval is the pause before a plan is made again.
const replanInterval = 2 * time.Second

// awaitPlan calls makePlan again while only passing states block the plan, such as a delay of replay. A running roll would
// wait --stall for those, and a timer that starts one should not lose its window either. It returns the last plan, which
// may still be blocked. tell prints a message for the operator.
func awaitPlan(ctx context.Context, makePlan func() (*plans.Plan, error), tell func(string)) (*plans.Plan, error) {
	began := time.Now()
	p, err := makePlan()
	if err == nil && isBlockedOnlyForNow(p) {
		tell("waiting up to " + p.Options.Stall.String() + " before the roll begins: " + checks.Blocked(p.Checks)[0].Detail)
	}

	for err == nil && isBlockedOnlyForNow(p) && time.Since(began) < p.Options.Stall {
		if !sleep.For(ctx, replanInterval) {
			return nil, ctx.Err()
		}
		p, err = makePlan()
	}
	return p, err
}

func isBlockedOnlyForNow(p *plans.Plan) bool {
	blocking := checks.Blocked(p.Checks)
	return len(blocking) > 0 && !slices.ContainsFunc(blocking, func(c checks.Check) bool { return !c.MayPass })
}
