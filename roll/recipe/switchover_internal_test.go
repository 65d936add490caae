package recipe

import (
	"fmt"
	"strings"
	"testing"

	"tidal/roll/checks"
	"tidal/roll/clusterview"
	"tidal/roll/internal/system"
	"tidal/roll/plans"
)

func TestSwitchoverToTheLeaderIsBlockedUnlessTheCanaryWorks(t *testing.T) {
	for command, want := range map[string]checks.Level{"true": checks.OK, "false": checks.Block} {
		settings := patroniSettings()
		settings.Canary = &CanarySettings{Command: command}
		cluster, _ := withFakeSystem(t, settings)
		view, err := cluster.View(t.Context())
		if err != nil {
			t.Fatal(err)
		}

		p, err := cluster.PlanSwitchover(t.Context(), view, plans.Options{Switchover: &plans.Switchover{To: "a"}})
		if err != nil {
			t.Fatal(err)
		}
		if got := p.Checks[0]; got.Name != checks.Leader || got.Level != want {
			t.Errorf("with the canary %q, the first check is %+v", command, got)
		}
	}
}

func TestSwitchoverRefusesToSkipItsOwnNodes(t *testing.T) {
	for _, o := range []plans.Options{
		{Switchover: &plans.Switchover{To: "b"}, Skip: []string{"a"}},
		{Switchover: &plans.Switchover{To: "b"}, Skip: []string{"b"}},
		{Switchover: &plans.Switchover{}, Skip: []string{"a"}},
	} {
		cluster, _ := withFakeSystem(t, patroniSettings())
		view, err := cluster.View(t.Context())
		if err != nil {
			t.Fatal(err)
		}

		if _, err = cluster.PlanSwitchover(t.Context(), view, o); !strings.Contains(fmt.Sprint(err), "takes part in the switchover") {
			t.Errorf("to %q without %s: %v", o.Switchover.To, o.Skip, err)
		}
	}
}

func TestSwitchoverBetweenTwoShardsIsNotTakenForDone(t *testing.T) {
	config := &Config{profile: &system.Profile{HasGroups: true}}
	view := &clusterview.View{Nodes: []clusterview.Node{
		{ID: "a", Incarnation: "1", Role: clusterview.RoleLeader, Group: "first"},
		{ID: "d", Incarnation: "1", Role: clusterview.RoleLeader, Group: "second"},
	}}

	_, err := config.leadersThatHandOver(view, plans.Switchover{From: "a", To: "d"})
	if !strings.Contains(fmt.Sprint(err), "node a leads nothing that d could take over") {
		t.Errorf("the error is %v", err)
	}
}
