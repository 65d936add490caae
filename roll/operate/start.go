package operate

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"

	"tidal/node/api"
	"tidal/node/kit/fault"
	"tidal/node/kit/files"
	"tidal/node/kit/phrase"
	"tidal/node/kit/shelltext"
	"tidal/roll"
	"tidal/roll/checkname"
	"tidal/roll/contexts"
	"tidal/roll/recipe"
	"tidal/roll/store"
)

// options returns the options of a new plan, and the binary to upload or nil.
func (w *Session) options(ctx context.Context, request Request) (roll.Options, *store.Binary, error) {
	o, err := w.optionsWithoutBinary(request)
	if err != nil {
		return o, nil, err
	}
	b, err := requestedBinary(ctx, request, &o)
	return o, b, err
}

func (w *Session) optionsWithoutBinary(request Request) (roll.Options, error) {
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
func (w *Session) DefaultOptions() (roll.Options, error) {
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
func (w *Session) stageForPreview(ctx context.Context, p *roll.Plan, b *store.Binary) {
	err := w.cluster.stage(ctx, p, b)
	if err != nil && Refusal(p) == nil {
		detail := strings.Join(strings.Fields(err.Error()), " ")
		replaceCheck(p, roll.Check{Name: checkname.Binary, Level: roll.Block, Detail: detail, Hint: contexts.HintOf(err)})
	}
}

// replaceCheck gives a check of the plan a newer result.
func replaceCheck(p *roll.Plan, result roll.Check) {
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
func (w *Session) preview(p *roll.Plan, outFile string) error {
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
func (w *Session) plan(ctx context.Context, o roll.Options, b *store.Binary) (*roll.Plan, error) {
	v, err := w.cluster.View(ctx)
	if err != nil {
		return nil, fmt.Errorf("get the state of the cluster: %w", err)
	}
	return w.planFromView(ctx, v, o, b)
}

// planFromView makes a plan from the view v. If the roll reboots machines, the plan also covers the
// other clusters on those machines.
func (w *Session) planFromView(ctx context.Context, v *roll.View, o roll.Options, b *store.Binary) (*roll.Plan, error) {
	p, err := w.cluster.plan(ctx, v, o, b)
	if err != nil {
		return nil, err
	}
	p.Checks = append(p.Checks, checkCondition(&o)...)
	p.Checks = append(p.Checks, w.checkEarlierLosses(ctx, p)...)
	p.Checks = append(p.Checks, w.checkStore(ctx, v, p)...)
	if !o.Reboots() {
		return p, nil
	}
	return p, w.planSharedHosts(ctx, v, p)
}

// Refusal returns an error if a check blocks the plan.
func Refusal(p *roll.Plan) error {
	all := roll.Blocked(p.Checks)
	if len(all) == 0 {
		return nil
	}
	first := all[0]
	return fault.WithHint(fault.WithCode(fault.Refused, fmt.Errorf("check %s blocks the roll: %s", first.Name, first.Detail)), first.Hint)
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
	makePlan := func() (*roll.Plan, error) { return w.choosePlan(ctx, planFile, o, b) }
	p, err := awaitPlan(ctx, makePlan, func(text string) { w.Display.Notef("%s", text) })
	if err != nil {
		return w.Display.NotBegun(err)
	}
	if err = w.showAndCheck(p); err != nil {
		return w.Display.NotBegun(err)
	}
	if len(p.Rolled()) == 0 {
		w.Display.Notef("there is nothing to roll")
		return w.Display.NotBegun(nil)
	}
	if err = w.Display.ConfirmPlan(p); err != nil {
		return w.Display.NotBegun(err)
	}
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
func (w *Session) showAndCheck(p *roll.Plan) error {
	if err := w.Display.ShowPlan(p); err != nil {
		return err
	}
	return Refusal(p)
}

// begin takes the lock, and stores the plan in the journal.
func (w *Session) begin(ctx context.Context, p *roll.Plan) (api.Roll, error) {
	// The journal limits the size of a plan, and a cluster of NATS may have thousands of outages. A roll
	// does not need their list, unlike that of the losses.
	const storedOutages = 100
	stored := *p
	stored.Outages = p.Outages[:min(len(p.Outages), storedOutages)]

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

// choosePlan returns the plan to run. It reads the plan that is saved at path and repeats its checks,
// and fails if the cluster has changed since then. If path is empty, it makes a new plan.
func (w *Session) choosePlan(ctx context.Context, path string, o roll.Options, b *store.Binary) (*roll.Plan, error) {
	if path == "" {
		return w.plan(ctx, o, b)
	}

	text, err := files.Interruptible(ctx, func() ([]byte, error) {
		text, err := files.ReadLimited(path, maxPlan)
		return text, fault.WithCode(fault.Config, err)
	})
	if err != nil {
		return nil, fmt.Errorf("read the plan: %w", err)
	}
	saved, err := parsePlan(text)
	if err != nil {
		return nil, fault.WithHint(fault.WithCode(fault.Config, fmt.Errorf("%s is not a plan: %w", path, err)), "`tidal roll --dry-run --out FILE` writes one")
	}

	v, err := w.cluster.View(ctx)
	if err != nil {
		return nil, fmt.Errorf("get the state of the cluster: %w", err)
	}
	if changes := saved.Changes(v); len(changes) > 0 {
		return nil, fault.WithHint(fault.WithCode(fault.Refused, fmt.Errorf("the cluster has changed since the plan was made: %s", phrase.FirstFew(changes))),
			newPlanHint(path))
	}

	p, err := w.planFromView(ctx, v, saved.Options, nil) // repeats the checks
	if err != nil {
		return nil, err
	}
	return p, cmp.Or(checkSets(saved, p, path), checkLosses(saved, p, path))
}

// checkLosses fails if the plan that was just made would erase something that the saved one does not list.
func checkLosses(saved, now *roll.Plan, path string) error {
	for _, loss := range now.Losses {
		if !saved.ListsLoss(loss.Subject) {
			change := fmt.Errorf("the cluster has changed since the plan was made: %s %s", loss.Subject, loss.Detail)
			return fault.WithHint(fault.WithCode(fault.Refused, change), newPlanHint(path))
		}
	}
	return nil
}

// checkSets compares a saved plan with the plan that was just made from its options. It fails if
// the new plan would stop two nodes together that the saved plan stops separately.
func checkSets(saved, now *roll.Plan, path string) error {
	for _, id := range now.Rolled() {
		for _, other := range now.StopsWith(id) {
			if !slices.Contains(saved.StopsWith(id), other) {
				return fault.WithHint(fault.WithCode(fault.Refused, fmt.Errorf("the cluster has changed since the plan was made: %s and %s would stop together", id, other)),
					newPlanHint(path))
			}
		}
	}
	return nil
}

// run executes a roll, and prints its events and its report. The report may be nil.
func (w *Session) run(ctx context.Context, r api.Roll, p *roll.Plan) (*roll.Report, error) {
	progress, endProgress := w.Display.Follow()
	defer endProgress()
	w.Display.Notef("roll %d, epoch %d, by %s", r.ID, r.Epoch, r.By)

	runner := w.runner(r, p, progress.Message)
	runner.AcceptLoss = w.acceptsLoss
	runner.Say = progress.Event
	runner.Stop = ctx.Done()
	runner.Unheard = progress.Unheard

	// A signal must not cancel the run. It pauses the roll through Stop instead.
	report, err := w.execute(context.WithoutCancel(ctx), runner)
	printErr := progress.Finish(p, report, err == nil)
	if _, isPaused := errors.AsType[*roll.TroubleError](err); isPaused {
		w.warnOfPausedPoolers(ctx, &r)
	}
	if err != nil {
		// printErr is not needed here. If the output has failed during the roll, that has paused
		// the roll, and err says so.
		return report, rollError(r.ID, err)
	}

	if isAutomaticRollback(p) {
		return report, rolledBackError(p)
	}
	if advice := w.cluster.nextStep(ctx, p); advice != "" {
		w.Display.Notef("%s", advice)
	}
	return report, cmp.Or(checkAllWentBack(p), checkChangeIsInEffect(p, report), printErr)
}

// runner returns the runner of a roll. The caller sets Say and Stop.
func (w *Session) runner(r api.Roll, p *roll.Plan, tell func(string)) *roll.Runner {
	out := &roll.Runner{
		System:  w.cluster,
		Journal: w.Journal,
		Plan:    p,
		Roll:    r,
		By:      r.By,
		Hooks:   w.hooksOf(p, r.ID),
	}
	w.cluster.prepare(out, tell)
	return out
}

// rollError attaches the exit code and hint to the error of a run.
func rollError(id uint64, err error) error {
	trouble, paused := errors.AsType[*roll.TroubleError](err)
	untold, isUntold := errors.AsType[*roll.UntoldError](err)
	switch {
	case err == nil:
		return nil
	case paused:
		return fault.WithHint(fault.WithCode(fault.Paused, fmt.Errorf("roll %d is paused: %w", id, err)), trouble.Hint)
	case isUntold && errors.Is(err, roll.ErrAborted):
		return fault.WithHint(fault.WithCode(fault.Aborted, fmt.Errorf("roll %d: %w", id, err)), untold.Hint)
	case isUntold:
		return fault.WithHint(fmt.Errorf("roll %d is done: %w", id, err), untold.Hint)
	case errors.Is(err, roll.ErrAborted):
		return fault.WithCode(fault.Aborted, fmt.Errorf("roll %d: %w", id, err))
	// A node has not installed its binary. The usual exit code 7 would wrongly say that nothing has
	// changed.
	case api.CodeOf(err) == api.CodeCheckFailed:
		return fault.WithCode(fault.Failed, fmt.Errorf("roll %d: %w", id, err))
	case errors.Is(err, roll.ErrTaken):
		return fault.WithHint(fault.WithCode(fault.Locked, fmt.Errorf("roll %d: %w: this command stops here, and has done nothing since", id, err)), "`tidal roll status` shows who has the roll now")
	}
	return fmt.Errorf("roll %d: %w", id, err)
}

func newPlanHint(path string) string {
	return "make a new plan with `tidal roll --dry-run --out " + shelltext.Quote(path) + "`"
}
