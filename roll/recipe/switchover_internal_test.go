package recipe

import (
	"testing"

	"tidal/roll/checks"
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
