package tui

import (
	"context"
	"testing"
)

type fixedWarnings []string

func (w fixedWarnings) StopWarnings(context.Context, string) []string { return w }

func TestDrainIsNotConfirmedBeforeItsWarningsAreShown(t *testing.T) {
	for _, warnings := range []fixedWarnings{nil, {"a quorum needs node a"}} {
		sent := &orders{}
		m := screenOf(t, healthyCluster(), "none", true, 80, 24)
		m.o.Source = sent
		m.o.Stops = warnings
		check := m.press("d")
		run(m, m.confirm())
		if len(sent.drained) > 0 {
			t.Fatal("the node was drained before the check had ended")
		}
		_, drain := m.Update(check())
		if len(warnings) > 0 {
			m.shows(t, "Warning: a quorum needs node a")
			run(m, m.confirm())
		}
		run(m, drain)
		if len(sent.drained) != 1 {
			t.Errorf("with the warnings %q, the drains are %q", warnings, sent.drained)
		}
	}
}
