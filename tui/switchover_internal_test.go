package tui

import (
	"context"
	"testing"
)

// switcher is a Switcher for a cluster in which z leads.
type switcher struct{ startedFor string }

func (*switcher) PlanSwitchover(context.Context, string) (RollPlan, error) {
	return RollPlan{Nodes: []string{"z"}}, nil
}

func (s *switcher) StartSwitchover(_ context.Context, successor string) (string, error) {
	s.startedFor = successor
	return "it has begun", nil
}

func TestOneKeySwitchesOverToTheNodeInItsDialog(t *testing.T) {
	m := probedScreen(t, 80, 24)
	cluster := &switcher{}
	m.o.Switcher = cluster
	m.press("j")
	chosen := m.selectedNode().id

	run(m, m.press("L"))
	m.shows(t, "The leadership moves from z to "+chosen)
	run(m, m.press("enter"))
	if cluster.startedFor != "" {
		t.Fatal("the switchover has begun without a confirmation")
	}

	run(m, m.press(chosen, "enter"))
	if cluster.startedFor != chosen {
		t.Errorf("the switchover goes to %q, want %s", cluster.startedFor, chosen)
	}
}
