package rolling

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"

	"tidal/cmd/tidal/internal/console"
	"tidal/node/api"
	"tidal/node/client"
	"tidal/node/kit/fault"
	"tidal/roll"
	"tidal/roll/contexts"
	"tidal/tui"
)

// TopRoller implements tui.Roller, with which `tidal top` starts and controls rolls. It uses the
// same options as `tidal roll` without flags, and prints nothing while the screen is open.
type TopRoller struct {
	w       *Session
	options func() (roll.Options, error)
	mu      struct {
		sync.Mutex
		run *topRun // the current or last run
	}
}

// topRun is a roll that runs in the background while `tidal top` shows its screen.
type topRun struct {
	id     uint64
	stop   chan struct{} // closed to request a pause
	once   sync.Once
	done   chan struct{} // closed when report and err are set
	report *roll.Report
	err    error
	mu     struct {
		sync.Mutex
		doing string
	}
}

// NewTopRoller returns a roller for a tidal cluster, which uses the screen's client.
func NewTopRoller(sh console.App, t contexts.Target, cl *client.Client) *TopRoller {
	w := newSession(&sh, t, Invocation{Format: console.FormatTable}, cl, tidalCluster{&roll.Tidal{Client: cl}, &sh})
	return &TopRoller{w: w, options: w.defaultOptions}
}

// OpenTopRoller returns a roller for a generic cluster, and a function that closes its journal.
func OpenTopRoller(sh console.App, t contexts.Target) (*TopRoller, func(), error) {
	w, err := openGeneric(&sh, t, Invocation{Format: console.FormatTable})
	if err != nil {
		return nil, nil, err
	}
	return &TopRoller{w: w, options: w.defaultOptions}, w.journal.Close, nil
}

// plan makes a plan, and fails if a check blocks it.
func (t *TopRoller) plan(ctx context.Context) (*roll.Plan, error) {
	o, err := t.options()
	if err == nil {
		err = refuseManual(o)
	}
	if err != nil {
		return nil, err
	}
	p, err := t.w.plan(ctx, o, nil)
	if err != nil {
		return nil, err
	}
	return p, blocked(p)
}

// refuseManual refuses the manual driver, whose prompts the screen cannot show.
func refuseManual(o roll.Options) error {
	if o.Driver == roll.DriverManual {
		return errors.New("this cluster's nodes are restarted by hand, and the screen cannot show the prompts: use tidal roll, or tidal roll resume")
	}
	return nil
}

// Plan implements tui.Roller.
func (t *TopRoller) Plan(ctx context.Context) (tui.RollPlan, error) {
	p, err := t.plan(ctx)
	if err != nil {
		return tui.RollPlan{}, err
	}
	out := tui.RollPlan{Nodes: p.Rolled(), Action: actionText(p.Options), Notes: planNotes(p)}
	if p.Options.Driver == roll.DriverInPlace {
		out.Action += " in place"
	}
	for _, c := range p.Checks {
		if c.Level == roll.Warn {
			out.Notes = append(out.Notes, "check "+c.Name+": "+c.Detail)
		}
	}
	return out, nil
}

// Start implements tui.Roller.
func (t *TopRoller) Start(ctx context.Context) (string, error) {
	p, err := t.plan(ctx)
	if err != nil {
		return "", err
	}
	r, err := t.w.begin(ctx, p)
	if err != nil {
		return "", err
	}
	t.begin(ctx, r, p)
	return fmt.Sprintf("roll %d has begun", r.ID), nil
}

// Resume implements tui.Roller.
func (t *TopRoller) Resume(ctx context.Context, id, epoch uint64) (string, error) {
	r, err := t.w.journal.Roll(ctx, id)
	if err != nil {
		return "", fmt.Errorf("find the roll: %w", err)
	}
	p, err := t.w.resumable(&r)
	if err != nil {
		return "", err
	}
	if err = refuseManual(p.Options); err != nil {
		return "", err
	}
	if p.Options.RollbackOnFailure {
		return "", errors.New("this roll goes back by itself after a failure, which the screen cannot do: use tidal roll resume")
	}
	r, err = t.w.journal.ChangeRoll(ctx, api.RollTake, id, api.RollChange{Epoch: epoch, By: t.w.operator})
	if err != nil {
		return "", lockError(fmt.Errorf("resume the roll: %w", err))
	}
	t.begin(ctx, r, p)
	return fmt.Sprintf("roll %d goes on", r.ID), nil
}

// Pause implements tui.Roller.
func (t *TopRoller) Pause(ctx context.Context, id uint64) (string, error) {
	if run := t.running(); run != nil && run.id == id {
		run.pause()
	} else if _, err := t.w.journal.ChangeRoll(ctx, api.RollAsk, id, api.RollChange{Ask: api.RollAskPause}); err != nil {
		return "", fmt.Errorf("pause the roll: %w", err)
	}
	return fmt.Sprintf("roll %d pauses as soon as that is safe", id), nil
}

// Running implements tui.Roller.
func (t *TopRoller) Running() (id uint64, doing string) {
	run := t.running()
	if run == nil {
		return 0, ""
	}
	run.mu.Lock()
	defer run.mu.Unlock()
	return run.id, run.mu.doing
}

// running returns the active run, or nil.
func (t *TopRoller) running() *topRun {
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
func (t *TopRoller) begin(ctx context.Context, r api.Roll, p *roll.Plan) {
	run := &topRun{id: r.ID, stop: make(chan struct{}), done: make(chan struct{})}
	runner := t.w.runner(r, p, func(text string) { run.record(roll.Event{Note: text}) })
	runner.Say = run.record
	runner.Stop = run.stop
	t.mu.Lock()
	t.mu.run = run
	t.mu.Unlock()
	go func() {
		defer close(run.done)
		// The end of ctx must not cancel the roll. Leave pauses it when the screen closes.
		run.report, run.err = t.w.execute(context.WithoutCancel(ctx), runner)
	}()
}

func (run *topRun) pause() { run.once.Do(func() { close(run.stop) }) }

// record stores the latest event for Running.
func (run *topRun) record(e roll.Event) {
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
// the pause, and prints the report of the last run. A signal cancels ctx and so ends the wait. The
// roll can then be resumed once its lock has expired. If a signal has closed the screen, ctx is
// already cancelled and Leave ignores it, but a further signal kills the process.
func (t *TopRoller) Leave(ctx context.Context) error {
	t.mu.Lock()
	run := t.mu.run
	t.mu.Unlock()
	if run == nil {
		return nil
	}

	if t.running() != nil {
		run.pause()
		t.w.app.Notef("roll %d pauses at the next safe point", run.id)
		signal := ctx.Done()
		if ctx.Err() != nil {
			signal = nil
		}
		select {
		case <-run.done:
		case <-signal:
			return fault.WithHint(fault.WithCode(fault.Interrupted, fmt.Errorf("roll %d was interrupted before it could pause", run.id)), "continue with `tidal roll resume`")
		}
	}

	if run.report != nil {
		if err := t.w.printReport(run.report); err != nil {
			return err
		}
	}
	return rollError(run.id, run.err)
}
