package operate

import (
	"slices"
	"testing"

	"tidal/roll"
)

func TestRebootOfASharedMachineOrOfTheOwnMachineIsBlocked(t *testing.T) {
	for addresses, want := range map[[2]string]roll.Level{
		{"https://192.0.2.1:8433", "https://192.0.2.2:8433"}: roll.OK,
		{"https://192.0.2.1:8433", "https://127.0.0.1:8433"}: roll.OK,
		{"https://127.0.0.1:8433", "https://192.0.2.2:8433"}: roll.Block,
		{"https://192.0.2.1:8433", "https://192.0.2.1:8434"}: roll.Block,
		{"https://127.0.0.1:8433", "https://127.0.0.2:8433"}: roll.Block,
		{"192.0.2.1", "192.0.2.2"}:                           roll.OK,
		{"admin@192.0.2.1", "::ffff:192.0.2.1"}:              roll.Block,
		{"root@localhost", "192.0.2.2"}:                      roll.Block,
	} {
		v := &roll.View{Nodes: []roll.Node{{ID: "a", Address: addresses[0]}, {ID: "b", Address: addresses[1]}}}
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
		want     roll.Level
	}{{"192.0.2.1", 2, roll.OK}, {"192.0.2.1", 1, roll.Block}, {"", 2, roll.Block}} {
		v := &roll.View{Nodes: []roll.Node{{ID: "a", Address: "192.0.2.1", Machine: c.machine}, {ID: "b", Address: "192.0.2.1", Machine: c.machine}}}
		if check := (machines{}).checkHosts(v, v.Nodes[:c.rebooted]); check.Level != c.want {
			t.Errorf("%+v: %+v", c, check)
		}
	}
}

func TestHarmsOfANeighbourAreListedInTheMainPlanAndReturnToIt(t *testing.T) {
	ofNeighbour := []roll.Harm{{Subject: "stream A", Detail: "would suffer"}}
	planner := &hostPlanner{plan: &roll.Plan{Losses: []roll.Harm{{Subject: "shard 0-1"}}}}

	planner.adopt("bus", &roll.Plan{Outages: ofNeighbour, Losses: ofNeighbour})

	main := planner.plan
	returned := slices.Equal(ownHarms("bus", main.Losses), ofNeighbour) && slices.Equal(ownHarms("bus", main.Outages), ofNeighbour)
	if !main.ListsLoss("in cluster bus, stream A") || !returned {
		t.Errorf("the main plan is %+v", main)
	}
}
