package tui

import (
	"testing"

	"tidal/node/api"
)

func TestMovesAreShown(t *testing.T) {
	f := troubledCluster(6)
	f.p.Status.Members[0].Leaving = true
	f.p.Status.Members[2].Leaving, f.p.Status.Members[2].Retired = true, true // c, which has no lease
	f.p.Balance = &api.Balance{
		Enabled: true, Moving: 1, Blocked: []string{"table carts waits\x1b"},
		Nodes: []api.NodeLoad{
			{Node: "a", Leaving: true, Replicas: 12, Bytes: 3.1e9},
			{Node: "d", Replicas: 2, Bytes: 1e9, PlannedReplicas: 6, PlannedBytes: 3e9},
		},
		Moves: []api.Transfer{
			{Table: "orders", From: []string{"a"}, To: []string{"d"}, Reason: api.MoveRemoval, Bytes: 6.1e9, Progress: new(0.37), Rate: 41e6},
			{Table: "jobs", To: []string{"d"}, Reason: api.MoveRepair, Waiting: "table jobs waits for its turn"},
		},
	}
	m := screenOf(t, f, "none", true, 140, 60)
	m.press("!")
	m.matches(t, "node a drains: it is leaving the cluster", "node c drains: it is removed", "node a has 12 replicas left, 2.9GiB",
		"table orders moves from a to d, 37% of 5.7GiB at 39MiB/s: a node is leaving", "node d fills: 2 of 6 replicas, 954MiB of 2.8GiB",
		"blocked: table carts waits[^\x1b]", "table jobs waits for its turn")
}
