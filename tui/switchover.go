package tui

import (
	"context"
	"fmt"
	"strings"

	tea "github.com/charmbracelet/bubbletea"

	"tidal/node/kit/escape"
	"tidal/node/kit/progress"
)

// Switcher moves the leadership of another system on behalf of the dashboard. The Roller pauses and resumes such a
// switchover like any roll.
type Switcher interface {
	// PlanSwitchover returns a preview whose Nodes hand over to successor, or the reason why that is blocked.
	PlanSwitchover(ctx context.Context, successor string) (RollPlan, error)
	// StartSwitchover returns once this process holds the roll's lock.
	StartSwitchover(ctx context.Context, successor string) (string, error)
}

// switchoverPlanMsg carries the result of Switcher.PlanSwitchover.
type switchoverPlanMsg struct {
	successor string
	plan      RollPlan
	err       error
}

// askSwitchover plans a switchover to the selected node.
func (m *model) askSwitchover() tea.Cmd {
	selected := m.selectedNode()
	switch {
	case m.o.Switcher == nil:
		m.notify(true, "tidal's nodes have no single leader: o hands a table over (2)")
		return nil
	case selected == nil:
		m.notify(true, "nothing is switched over here: choose the next leader (1)")
		return nil
	case m.readOnly("switched over"):
		return nil
	}

	m.notify(false, "checking whether node %s can take over…", selected.id)
	ctx := m.o.ctx
	successor := selected.id
	return func() tea.Msg {
		limited, cancel := progress.WithTimeout(ctx, m.actionLimit())
		defer cancel()
		plan, err := m.o.Switcher.PlanSwitchover(limited, successor)
		return switchoverPlanMsg{successor: successor, plan: plan, err: err}
	}
}

// switchoverPlanned asks the user to confirm a switchover that has something to move.
func (m *model) switchoverPlanned(msg switchoverPlanMsg) {
	switch {
	case msg.err != nil:
		m.notify(true, "no switchover: %s", escape.Controls(msg.err.Error()))
		return
	case len(msg.plan.Nodes) == 0:
		m.notify(false, "node %s leads already", msg.successor)
		return
	case m.dialog != nil:
		return // Another dialog was opened meanwhile.
	}

	formers := escape.Controls(strings.Join(msg.plan.Nodes, " and "))
	d := &dialog{
		title:      "switch over to node " + msg.successor,
		verb:       "switch over",
		textToType: msg.successor,
		cancelled:  "nothing was switched over",
		pending:    "beginning the switchover…",
		text:       []string{fmt.Sprintf("The leadership moves from %s to %s.", formers, msg.successor)},
		recheck:    noRollAfter(m.newestRoll()),
		do: func(ctx context.Context, _ int) (string, error) {
			return m.o.Switcher.StartSwitchover(ctx, msg.successor)
		},
	}
	for _, note := range msg.plan.Notes {
		d.text = append(d.text, escape.Controls(note))
	}

	m.dialog = d
	m.notice = notice{}
}
