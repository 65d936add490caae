package recipe

import (
	"context"
	"fmt"
	"testing"
	"time"

	"tidal/roll/internal/system"
)

func TestClusterCanLoseAsManyNodesAsItsWeakestGroup(t *testing.T) {
	for name, c := range map[string]struct {
		groups map[string]groupCensus
		want   string
	}{
		"three members":               {map[string]groupCensus{"": {serving: 3, needed: 2}}, "1"},
		"one of three is down":        {map[string]groupCensus{"": {serving: 2, needed: 2}}, "0"},
		"the quorum is lost":          {map[string]groupCensus{"": {serving: 1, needed: 2}}, "unknown"},
		"the profile cannot tell":     {map[string]groupCensus{"": {serving: 5}}, "unknown"},
		"a shard lacks its replica":   {map[string]groupCensus{"a": {serving: 2, needed: 1}, "b": {serving: 1, needed: 1}, "?": {}}, "0"},
		"a whole shard may be silent": {map[string]groupCensus{"a": {serving: 2, needed: 1}, "?": {}}, "unknown"},
		"no node serves":              {map[string]groupCensus{"": {needed: 2}}, "unknown"},
	} {
		got := "unknown"
		if spare := fewestSpareNodes(c.groups); spare != nil {
			got = fmt.Sprint(*spare)
		}
		if got != c.want {
			t.Errorf("%s: got %s, want %s", name, got, c.want)
		}
	}
}

// systemWithLearner is a fakeSystem whose node d does not vote.
type systemWithLearner struct{ *fakeSystem }

func (s systemWithLearner) State(ctx context.Context, node string) system.State {
	state := s.fakeSystem.State(ctx, node)
	state.IsOutsideQuorum = node == "d"
	return state
}

func TestLearnerDoesNotAddToTheNodesThatAClusterCanLose(t *testing.T) {
	settings := patroniSettings()
	settings.Profile = "etcd"
	settings.Nodes["d"] = map[string]any{"host": "d"}
	cluster, fake := withFakeSystem(t, settings)
	cluster.mu.system = systemWithLearner{fake}

	survey := cluster.Survey(time.Second, 1)
	survey.AskAll(t.Context())

	spare := survey.Snapshot().CanLose
	if spare == nil {
		t.Fatal("it is unknown how many nodes the cluster can lose")
	}
	if *spare != 1 {
		t.Errorf("three voters and a learner can lose %d nodes, want 1", *spare)
	}
}

func TestIPv6HostGetsBracketsOnlyWhereAnAddressNeedsThem(t *testing.T) {
	vars := map[string]string{"host": "2001:db8::1", "port": "2379"}

	for text, want := range map[string]string{
		"http://{host}:{port}":   "http://[2001:db8::1]:2379",
		"http://{host}/health":   "http://[2001:db8::1]/health",
		"http://[{host}]:{port}": "http://[2001:db8::1]:2379",
		"{host}:{port}":          "[2001:db8::1]:2379",
		"ssh -- {host} reboot":   "ssh -- 2001:db8::1 reboot",
	} {
		if got := fill(text, vars); got != want {
			t.Errorf("%s becomes %s, want %s", text, got, want)
		}
	}
}
