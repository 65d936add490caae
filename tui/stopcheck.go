package tui

import (
	"context"

	tea "github.com/charmbracelet/bubbletea"

	"tidal/node/kit/escape"
)

// StopChecker tells whether a node may stop now.
type StopChecker interface {
	// StopWarnings returns the reasons why node should not stop now, or none if stopping is safe.
	// It must apply its own timeout. If the check fails, it must return the failure as a warning.
	StopWarnings(ctx context.Context, node string) []string
}

// stopCheckMsg carries the answer of the StopChecker to the dialog that asked.
type stopCheckMsg struct {
	dialog   *dialog
	warnings []string
}

// checkStop asks in the background whether a node may stop. The dialog's action cannot run until
// the answer has arrived.
func (m *model) checkStop(d *dialog, node string) tea.Cmd {
	if m.o.Stops == nil {
		return nil
	}
	d.checking = true
	return func() tea.Msg { return stopCheckMsg{d, m.o.Stops.StopWarnings(m.o.ctx, node)} }
}

// stopChecked handles the StopChecker's answer. If there are warnings, it shows them in the dialog,
// and a user who has already confirmed must confirm again.
func (m *model) stopChecked(msg stopCheckMsg) tea.Cmd {
	d := msg.dialog
	if m.dialog != d { // it was closed meanwhile
		return nil
	}
	d.checking = false
	if len(msg.warnings) == 0 && d.confirmedEarly {
		return m.confirm()
	}
	var lines []string
	for _, text := range msg.warnings {
		lines = append(lines, "Warning: "+escape.Controls(text)+".")
	}
	// Put the warnings first, because a small screen shows only the first line.
	d.text = append(lines, d.text...)
	if d.confirmedEarly {
		m.notify(true, "read the warning, and confirm again")
	}
	return nil
}
