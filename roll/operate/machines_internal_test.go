package operate

import (
	"slices"
	"testing"

	"tidal/roll/checks"
	"tidal/roll/clusterview"
	"tidal/roll/plans"
)

func TestRebootOfASharedMachineOrOfTheOwnMachineIsBlocked(t *testing.T) {
	for addresses, want := range map[[2]string]checks.Level{
		{"https://192.0.2.1:8433", "https://192.0.2.2:8433"}: checks.OK,
		{"https://192.0.2.1:8433", "https://127.0.0.1:8433"}: checks.OK,
		{"https://127.0.0.1:8433", "https://192.0.2.2:8433"}: checks.Block,
		{"https://192.0.2.1:8433", "https://192.0.2.1:8434"}: checks.Block,
		{"https://127.0.0.1:8433", "https://127.0.0.2:8433"}: checks.Block,
		{"192.0.2.1", "192.0.2.2"}:                           checks.OK,
		{"admin@192.0.2.1", "::ffff:192.0.2.1"}:              checks.Block,
		{"root@localhost", "192.0.2.2"}:                      checks.Block,
	} {
		v := &clusterview.View{Nodes: []clusterview.Node{{ID: "a", Address: addresses[0]}, {ID: "b", Address: addresses[1]}}}
		known := machines{}
		known.resolve(t.Context(), addresses[:])
		if c := known.checkHosts(v, v.Nodes[:1]); c.Level != want {
			t.Errorf("%v: %+v", addresses, c)
		}
	}
}

func TestMachineWithTwoNodesRebootsOnlyIfBothMayAndDoStop(t *testing.T) {
	for _, c := range []struct {
		machine  string
		rebooted int
		want     checks.Level
	}{{"192.0.2.1", 2, checks.OK}, {"192.0.2.1", 1, checks.Block}, {"", 2, checks.Block}} {
		v := &clusterview.View{Nodes: []clusterview.Node{{ID: "a", Address: "192.0.2.1", Machine: c.machine}, {ID: "b", Address: "192.0.2.1", Machine: c.machine}}}
		if check := (machines{}).checkHosts(v, v.Nodes[:c.rebooted]); check.Level != c.want {
			t.Errorf("%+v: %+v", c, check)
		}
	}
}

func TestHarmsOfANeighbourAreListedInTheMainPlanAndReturnToIt(t *testing.T) {
	ofNeighbour := []plans.Harm{{Subject: "stream A", Detail: "would suffer"}}
	planner := &hostPlanner{plan: &plans.Plan{Losses: []plans.Harm{{Subject: "shard 0-1"}}}}

	planner.adopt("bus", &plans.Plan{Outages: ofNeighbour, Losses: ofNeighbour})

	main := planner.plan
	returned := slices.Equal(ownHarms("bus", main.Losses), ofNeighbour) && slices.Equal(ownHarms("bus", main.Outages), ofNeighbour)
	if !main.ListsLoss("in cluster bus, stream A") || !returned {
		t.Errorf("the main plan is %+v", main)
	}
}
