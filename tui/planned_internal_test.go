package tui

import (
	"encoding/json"
	"testing"

	"tidal/node/api"
)

func TestVersionsAreShownWhileTheyDiffer(t *testing.T) {
	for _, width := range []int{80, 160} {
		f := healthyCluster()
		f.p.Status.Members[0].Lease.Version = "0.3.0-dev+1a2b3c4"
		screenOf(t, f, "none", true, width, 24).matches(t, "VERSION", `serving .* 0\.3\.0-dev\+1a2b3c4`)
	}
}

func TestRemovalIsShownAsPlanned(t *testing.T) {
	f := healthyCluster()
	f.p.Status.Members[0].Leaving = true
	screenOf(t, f, "none", true, 100, 24).matches(t, `scaling +nodes 2/2 \+1 leaving`, " - node a drains", "a +- leaving")
}

func TestJoinIsShownAsPlanned(t *testing.T) {
	f := healthyCluster()
	m := &f.p.Status.Members[2]
	local := f.p.Locals[m.Node]
	m.Voter, local.Status.Ready, local.Status.Held, local.Status.Started = false, false, 0, f.p.At
	f.p.Locals[m.Node] = local
	screenOf(t, f, "none", true, 100, 24).matches(t, "scaling +nodes 2/3")
}

func TestFirstLineShowsTheProgressOfARoll(t *testing.T) {
	f := healthyCluster()
	f.p.Roll = &api.Roll{
		ID: 4, Status: api.RollRunning, Plan: json.RawMessage(`{"nodes":[{"node":"a"},{"node":"b"},{"node":"c"}]}`),
		Nodes: []api.RollNode{{Node: "a", State: "done"}, {Node: "b", State: "drain"}},
	}
	screenOf(t, f, "none", true, 80, 24).matches(t, "roll 4 running 1/3, b: drain")
}
