package roll

import (
	"cmp"
	"context"

	"tidal/cmd/tidal/internal/console"
	"tidal/node/client"
	"tidal/roll/checks"
	"tidal/roll/contexts"
	"tidal/roll/operate"
	"tidal/roll/plans"
	"tidal/tui"
)

// TopRoller implements tui.Roller, with which `tidal top` starts and controls rolls.
type TopRoller struct {
	operate.Background

	printer *printer
}

// NewTopRoller returns a roller for a tidal cluster, which uses the screen's client.
func NewTopRoller(sh console.App, t contexts.Target, cl *client.Client) *TopRoller {
	out := &printer{App: sh, target: t}
	return &TopRoller{Background: operate.Background{Session: operate.OpenWithClient(out.caller(), t, cl)}, printer: out}
}

// OpenTopRoller returns a roller for another system, and a function that closes its journal.
func OpenTopRoller(sh console.App, t contexts.Target) (*TopRoller, func(), error) {
	out := &printer{App: sh, target: t}
	opened, err := operate.Open(out.caller(), t)
	if err != nil {
		return nil, nil, err
	}
	return &TopRoller{Background: operate.Background{Session: opened}, printer: out}, opened.Journal.Close, nil
}

// Plan implements tui.Roller.
func (t *TopRoller) Plan(ctx context.Context) (tui.RollPlan, error) {
	p, err := t.Background.Plan(ctx)
	if err != nil {
		return tui.RollPlan{}, err
	}
	return previewOf(p), nil
}

// PlanSwitchover implements tui.Switcher.
func (t *TopRoller) PlanSwitchover(ctx context.Context, successor string) (tui.RollPlan, error) {
	p, err := t.Background.PlanSwitchover(ctx, successor)
	if err != nil {
		return tui.RollPlan{}, err
	}
	return previewOf(p), nil
}

func previewOf(p *plans.Plan) tui.RollPlan {
	out := tui.RollPlan{Nodes: p.Rolled(), Action: actionText(p.Options), Notes: planNotes(p)}
	if p.Options.Driver == plans.DriverInPlace {
		out.Action += " in place"
	}
	for _, c := range p.Checks {
		if c.Level == checks.Warn {
			out.Notes = append(out.Notes, "check "+c.Name+": "+c.Detail)
		}
	}
	return out
}

// Leave pauses a roll that is still running when the screen has closed, and prints the report of the last run.
func (t *TopRoller) Leave(ctx context.Context) error {
	report, err := t.Background.Leave(ctx)
	if report == nil {
		return err
	}
	return cmp.Or(t.printer.printReport(report), err)
}
