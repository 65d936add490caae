package recipe

import (
	"strings"
	"testing"

	"tidal/roll/checks"
	"tidal/roll/clusterview"
	"tidal/roll/plans"
)

func TestDefaultQuorumIsAMajorityOfTheNodesThatCount(t *testing.T) {
	threeVotersAndALearner := []clusterview.Node{{}, {}, {}, {OutsideQuorum: true}}

	for configured, want := range map[int]int{0: 2, 3: 3} {
		settings := patroniSettings()
		settings.Profile = "etcd"
		settings.Quorum = configured
		settings.Nodes["d"] = map[string]any{"host": "d"}
		cluster, _ := withFakeSystem(t, settings)

		if got := cluster.Config.quorumAmong(threeVotersAndALearner); got != want {
			t.Errorf("the recipe has quorum = %d, and %d nodes are needed, want %d", configured, got, want)
		}
	}
}

func TestSingleNodeRestartsOnlyWithConsent(t *testing.T) {
	settings := patroniSettings()
	settings.Nodes = map[string]map[string]any{"a": {"host": "a"}}
	cluster, _ := withFakeSystem(t, settings)

	if status := look(t, cluster)[0]; !status.NeedsConsent {
		t.Errorf("the status says: %s", status.StopText())
	}

	refused, _ := fullPlanOf(t, cluster, plans.Options{})
	if blocked := checks.Blocked(refused.Checks); len(blocked) != 1 || !strings.Contains(blocked[0].Hint, "--allow-unavailable") {
		t.Errorf("without consent, these checks block: %+v", blocked)
	}

	accepted, _ := fullPlanOf(t, cluster, plans.Options{AllowUnavailable: true})
	promisesSwitchover := strings.Contains(strings.Join(accepted.Notes, " "), "switchover")
	if len(checks.Blocked(accepted.Checks)) > 0 || promisesSwitchover {
		t.Errorf("with consent, the plan has %+v and %q", accepted.Checks, accepted.Notes)
	}
}
