package rolling

import (
	"context"
	"errors"
	"fmt"

	"tidal/cmd/tidal/internal/console"
	"tidal/node/api"
	"tidal/roll"
	"tidal/roll/certs/delivery"
	"tidal/roll/contexts"
)

// CertificateRolls implements delivery.Rolls. It runs the rolls with which `tidal certs` delivers
// certificates to a generic cluster, such as etcd. Each call opens the cluster anew, because the
// operator's own certificate and trust bundle change between the rolls of one command.
type CertificateRolls struct {
	App    console.App
	Target contexts.Target
}

func (c CertificateRolls) open() (*Session, error) {
	app := c.App
	// The roll prints to stderr, because `tidal certs` keeps stdout for its list of certificates.
	app.Stdout = app.Stderr
	w, err := openGeneric(&app, c.Target, Invocation{Format: console.FormatTable})
	if err != nil {
		return nil, err
	}
	w.brief = true
	return w, nil
}

// CheckFree implements delivery.Rolls.
func (c CertificateRolls) CheckFree(ctx context.Context, dir string) error {
	w, err := c.open()
	if err != nil {
		return err
	}
	defer w.journal.Close()
	_, _, err = w.unfinishedDelivery(ctx, dir)
	return err
}

// unfinishedDelivery returns the open roll that delivers the certificates in dir, and its plan. The
// plan is nil if no roll is open. It fails if the open roll has another purpose, or if its operator
// is known to be still running.
func (w *Session) unfinishedDelivery(ctx context.Context, dir string) (api.Roll, *roll.Plan, error) {
	last, err := w.journal.Roll(ctx, 0)
	if api.CodeOf(err) == api.CodeRollNotFound {
		return last, nil, nil
	}
	if err != nil || !last.Status.Open() {
		return last, nil, err
	}
	p, err := planOf(&last)
	if err != nil {
		return last, nil, err
	}
	_, isAbandoned := last.Alone()
	isRunning := last.Status == api.RollRunning && w.seesProcess() && !isAbandoned
	if p.Options.Certificates != dir || isRunning {
		message := fmt.Sprintf("roll %d of %s is %s, and only one roll goes on at a time", last.ID, last.By, last.Status)
		return last, nil, lockError(&api.Error{Code: api.CodeRollLocked, Message: message})
	}
	return last, p, w.cluster.checkResume(last.ID, p)
}

// IsOpen implements delivery.Rolls.
func (c CertificateRolls) IsOpen(ctx context.Context, dir string) bool {
	w, err := c.open()
	if err != nil {
		return true
	}
	defer w.journal.Close()

	_, p, err := w.unfinishedDelivery(ctx, dir)
	return err != nil || p != nil
}

// deliveryOf returns the system whose certificates a plan delivers, or nil.
func (w *Session) deliveryOf(p *roll.Plan) *delivery.System {
	other, isGeneric := w.cluster.(genericCluster)
	if !isGeneric || p.Options.Certificates == "" {
		return nil
	}
	return &delivery.System{Cluster: other.Cluster, Client: w.target.Files(), Dir: p.Options.Certificates, Notef: w.app.Notef}
}

// finishResumedDelivery takes the last steps of `tidal certs renew`, if `tidal roll resume` has completed its roll.
func (w *Session) finishResumedDelivery(ctx context.Context, p *roll.Plan) error {
	if system := w.deliveryOf(p); system != nil {
		return system.FinishResumed(ctx)
	}
	return nil
}

// abandonDelivery removes the keys that an aborted roll was to deliver.
func (w *Session) abandonDelivery(ctx context.Context, r *api.Roll) error {
	p, err := planOf(r)
	if err != nil || r.Status.Open() {
		return nil //nolint:nilerr // A plan that cannot be read names no folder, and must not keep its roll from ending.
	}
	if system := w.deliveryOf(p); system != nil {
		return system.Abandon(ctx)
	}
	return nil
}

// Resume implements delivery.Rolls.
func (c CertificateRolls) Resume(ctx context.Context, dir string) error {
	w, err := c.open()
	if err != nil {
		return err
	}
	defer w.journal.Close()
	r, p, err := w.unfinishedDelivery(ctx, dir)
	if err != nil || p == nil {
		return err
	}
	if r, err = w.takeOver(ctx, r); err != nil {
		return lockError(fmt.Errorf("resume the roll: %w", err))
	}
	_, err = w.run(ctx, r, p)
	return err
}

// Start implements delivery.Rolls.
func (c CertificateRolls) Start(ctx context.Context, dir string, nodes []string, restarts bool) error {
	w, err := c.open()
	if err != nil {
		return err
	}
	defer w.journal.Close()

	defaults, err := w.defaultOptions()
	if err != nil {
		return err
	}
	// Copy only some of the defaults from the operator's file. The rest do not suit this roll: for
	// example, a renewal must never patch or reboot a machine.
	options := roll.Options{
		Certificates:     dir,
		Only:             nodes,
		Driver:           roll.KindGeneric,
		MaxUnavailable:   1,
		Settle:           defaults.Settle,
		Stall:            defaults.Stall,
		MaxRefusals:      defaults.MaxRefusals,
		AllowUnavailable: defaults.AllowUnavailable,
		Disposable:       defaults.Disposable,
		HookBefore:       defaults.HookBefore,
		HookAfter:        defaults.HookAfter,
		HookUndo:         defaults.HookUndo,

		HookBeforeHandover: defaults.HookBeforeHandover,
		HookAfterHandover:  defaults.HookAfterHandover,
	}

	other, _ := w.cluster.(genericCluster) // open always returns a generic cluster.
	view, err := delivery.Unverifiable{Cluster: other.Cluster}.View(ctx)
	if err != nil {
		return err
	}
	p, err := w.planFromView(ctx, view, options, nil)
	if err != nil {
		return err
	}
	if err = blocked(p); err != nil && restarts {
		return err
	}

	r, err := w.begin(ctx, p)
	if err != nil {
		return err
	}
	_, err = w.run(ctx, r, p)
	return err
}

// attachDelivery sets up the runner r to deliver certificates, if its plan asks for that. It goes
// by the plan alone, so it works whichever command has started or resumed the roll.
func (w *Session) attachDelivery(ctx context.Context, r *roll.Runner) error {
	if r.Plan.Options.Certificates == "" {
		return nil
	}
	other, isGeneric := w.cluster.(genericCluster)
	if !isGeneric {
		return errors.New("the plan delivers certificates, which needs the recipe of another system")
	}
	if err := delivery.Attach(ctx, r, other.Cluster, w.target.Files()); err != nil {
		return err
	}

	// Attach replaces the cluster if a certificate has expired. The runner still needs IncarnationSource.
	r.Cluster = viewedOtherwise{genericCluster: other, viewer: r.Cluster}
	return nil
}
