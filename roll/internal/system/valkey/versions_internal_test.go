package valkey

import (
	"strings"
	"testing"

	"tidal/roll/internal/system"
	"tidal/roll/internal/system/systemtest"
)

// withVersionOfReplica gives d, which is the replica of a, another version than 9.1.0.
func withVersionOfReplica(t *testing.T, version string) *cluster {
	t.Helper()
	return replayChanging(t, func(query string, _ int, answer string) string {
		if strings.HasPrefix(query, "d ") {
			return strings.ReplaceAll(answer, "valkey_version:9.1.0", "valkey_version:"+version)
		}
		return answer
	})
}

func TestFailoverLeavesNoOlderNodeAsTheReplicaOfANewerOne(t *testing.T) {
	const refused = "no: no replica can take over from a: d runs 10.0.1, and would have a as its replica, which runs 9.1.0.*"
	cases := map[string]struct {
		ofReplica, onMachine string
		question             system.Question
		verdict              string
	}{
		"a newer patch":              {ofReplica: "9.1.5", verdict: "yes"},
		"an older replica":           {ofReplica: "8.0.1", verdict: "yes"},
		"a newer replica":            {ofReplica: "10.0.1", verdict: refused},
		"the flag":                   {ofReplica: "10.0.1", question: system.Question{UpgradesTo: "10.0.0"}, verdict: "yes"},
		"a flag for another version": {ofReplica: "10.0.1", question: system.Question{UpgradesTo: "9.2.0"}, verdict: refused},
		"upgraded by this roll":      {ofReplica: "10.0.1", question: system.Question{VersionsInPlan: map[string]string{"d": "9.1.0"}}, verdict: "yes"},
		"upgraded before this roll":  {ofReplica: "10.0.1", question: system.Question{VersionsInPlan: map[string]string{"d": "10.0.1"}}, verdict: refused},
		"installed on the machine":   {ofReplica: "10.0.1", onMachine: "10.0.1", question: system.Question{LogsIn: true}, verdict: "yes"},
		"held back on that machine": {
			ofReplica: "10.0.1", onMachine: "9.1.0", verdict: refused,
			question: system.Question{LogsIn: true, VersionsInPlan: map[string]string{"d": "9.1.0"}},
		},
	}
	for name, c := range cases {
		recorded := withVersionOfReplica(t, c.ofReplica)
		recorded.recipe.MachineOf = func(string) system.Machine { return systemtest.StoreMachine{Version: c.onMachine} }
		c.question.Nodes = []string{"a"}

		systemtest.Match(t, name, systemtest.Verdict(t, recorded, c.question), c.verdict)
	}
}

func TestShardDoesNotGoBackToAFormerPrimaryThatIsNewerNow(t *testing.T) {
	recorded := withVersionOfReplica(t, "10.0.1")
	if successor, err := recorded.chooseSuccessor(t.Context(), system.HandoverRequest{Leader: "a", Preferred: []string{"d"}}); successor == nil {
		t.Errorf("the failover that the checks have permitted is refused: %v", err)
	}

	recorded.rememberHandover("d", "a")
	if successor, _ := recorded.chooseSuccessor(t.Context(), system.HandoverRequest{Leader: "a", Preferred: []string{"d"}}); successor != nil {
		t.Errorf("the shard goes back to %s", successor.ID)
	}
}

func TestFailoverLeavesNoOlderSecondReplica(t *testing.T) {
	recorded := withVersionOfReplica(t, "9.1.0")
	question := &system.Question{Nodes: []string{"a"}}
	s := recorded.observe(t.Context(), question)
	primary, replica := s.nodes[0], s.nodes[3]

	newer := &node{Node: system.Node{ID: "g"}, info: map[string]string{"valkey_version": "10.0.1"}}
	question.UpgradesTo = "10.0.1"
	if err := recorded.checkNoOlderFollower(t.Context(), question, s, newer, primary); err == nil || !strings.Contains(err.Error(), "have "+replica.ID) {
		t.Errorf("the obstacle is %v", err)
	}
}
