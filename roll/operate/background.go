package operate

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"

	"tidal/node/api"
	"tidal/node/kit/fault"
	"tidal/roll"
	"tidal/roll/plans"
	"tidal/roll/reports"
)

// Background starts and controls the rolls of `tidal top`, which go on while the screen shows something else. It uses
// the same options as `tidal roll` without flags, and shows nothing before Leave.
type Background struct {
	Session *Session

	mu struct {
		sync.Mutex
		run *backgroundRun // the current or last run
	}
}

// backgroundRun is a roll that runs in the background while `tidal top` shows its screen.
type backgroundRun struct {
	id     uint64
	stop   chan struct{} // closed to request a pause
	once   sync.Once
	done   chan struct{} // closed when report and err are set
	report *reports.Report
	err    error
	mu     struct {
		sync.Mutex
		doing string
	}
}

// Plan makes a plan, and fails if a check blocks it.
func (t *Background) Plan(ctx context.Context) (*plans.Plan, error) {
	o, err := t.Session.DefaultOptions()
	if err == nil {
		err = refuseManual(o)
	}
	if err != nil {
		return nil, err
	}
	p, err := t.Session.plan(ctx, o, nil)
	if err != nil {
		return nil, err
	}
	return p, Refusal(p)
}

// refuseManual refuses the manual driver, whose prompts the screen cannot show.
func refuseManual(o plans.Options) error {
	if o.Driver == plans.DriverManual {
		return errors.New("this cluster's nodes are restarted by hand, and the screen cannot show the prompts: use tidal roll, or tidal roll resume")
	}
	return nil
}

// Start begins a roll, and returns a message once this process holds its lock.
func (t *Background) Start(ctx context.Context) (string, error) {
	p, err := t.Plan(ctx)
	if err != nil {
		return "", err
	}
	r, err := t.Session.begin(ctx, p)
	if err != nil {
		return "", err
	}
	t.begin(ctx, r, p)
	return fmt.Sprintf("roll %d has begun", r.ID), nil
}

// Resume is like Start for the roll with that id, if it still has that epoch.
func (t *Background) Resume(ctx context.Context, id, epoch uint64) (string, error) {
	r, err := t.Session.Journal.Roll(ctx, id)
	if err != nil {
		return "", fmt.Errorf("find the roll: %w", err)
	}
	p, err := t.Session.resumable(&r)
	if err != nil {
		return "", err
	}
	if err = refuseManual(p.Options); err != nil {
		return "", err
	}
	if p.Options.RollbackOnFailure {
		return "", errors.New("this roll goes back by itself after a failure, which the screen cannot do: use tidal roll resume")
	}
	r, err = t.Session.Journal.ChangeRoll(ctx, api.RollTake, id, api.RollChange{Epoch: epoch, By: t.Session.operator})
	if err != nil {
		return "", lockError(fmt.Errorf("resume the roll: %w", err))
	}
	t.begin(ctx, r, p)
	return fmt.Sprintf("roll %d goes on", r.ID), nil
}

// Pause asks the roll's operator to pause at the next safe point.
func (t *Background) Pause(ctx context.Context, id uint64) (string, error) {
	if run := t.running(); run != nil && run.id == id {
		run.pause()
	} else if _, err := t.Session.Journal.ChangeRoll(ctx, api.RollAsk, id, api.RollChange{Ask: api.RollAskPause}); err != nil {
		return "", fmt.Errorf("pause the roll: %w", err)
	}
	return fmt.Sprintf("roll %d pauses as soon as that is safe", id), nil
}

// Running returns the id and the current step of the roll that this process runs, or 0.
func (t *Background) Running() (id uint64, doing string) {
	run := t.running()
	if run == nil {
		return 0, ""
	}
	run.mu.Lock()
	defer run.mu.Unlock()
	return run.id, run.mu.doing
}

// running returns the active run, or nil.
func (t *Background) running() *backgroundRun {
	t.mu.Lock()
	defer t.mu.Unlock()
	run := t.mu.run
	if run == nil {
		return nil
	}
	select {
	case <-run.done:
		return nil
	default:
		return run
	}
}

// begin starts a roll in the background.
func (t *Background) begin(ctx context.Context, r api.Roll, p *plans.Plan) {
	run := &backgroundRun{id: r.ID, stop: make(chan struct{}), done: make(chan struct{})}
	runner := t.Session.runner(r, p, func(text string) { run.record(roll.Event{Note: text}) })
	runner.Say = run.record
	runner.Stop = run.stop
	t.mu.Lock()
	t.mu.run = run
	t.mu.Unlock()
	go func() {
		defer close(run.done)
		// The end of ctx must not cancel the roll. Leave pauses it when the screen closes.
		run.report, run.err = t.Session.execute(context.WithoutCancel(ctx), runner)
	}()
}

func (run *backgroundRun) pause() { run.once.Do(func() { close(run.stop) }) }

// record stores the latest event for Running.
func (run *backgroundRun) record(e roll.Event) {
	text := e.Note
	if e.Event == "state" {
		text = strings.TrimSpace(string(e.State) + " " + e.Note)
	}
	if e.Node != "" {
		text = "node " + e.Node + ": " + text
	}
	run.mu.Lock()
	defer run.mu.Unlock()
	run.mu.doing = text
}

// Leave is called after the screen has closed. It pauses a roll that is still running, waits for
// the pause, and returns any report of the last run. A signal cancels ctx and so ends the wait. The
// roll can then be resumed once its lock has expired. If a signal has closed the screen, ctx is
// already cancelled and Leave ignores it, but a further signal kills the process.
func (t *Background) Leave(ctx context.Context) (*reports.Report, error) {
	t.mu.Lock()
	run := t.mu.run
	t.mu.Unlock()
	if run == nil {
		return nil, nil //nolint:nilnil // No roll was started.
	}

	if t.running() != nil {
		run.pause()
		t.Session.Display.Notef("roll %d pauses at the next safe point", run.id)
		signal := ctx.Done()
		if ctx.Err() != nil {
			signal = nil
		}
		select {
		case <-run.done:
		case <-signal:
			return nil, fault.WithHint(fault.WithCode(fault.Interrupted, fmt.Errorf("roll %d was interrupted before it could pause", run.id)), "continue with `tidal roll resume`")
		}
	}

	return run.report, rollError(run.id, run.err)
}
