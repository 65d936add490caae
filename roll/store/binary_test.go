package store_test

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"tidal/node/api"
	"tidal/roll/checks"
	"tidal/roll/clusterview"
	"tidal/roll/plans"
	"tidal/roll/store"
)

// Each node that is silent or has no lease gets an error. The
// queries are concurrent: run with -race.
func TestBinaryQueryFailsForEachAbsentNode(t *testing.T) {
	v := &clusterview.View{}
	for i := range 100 {
		n := clusterview.Node{ID: fmt.Sprintf("n%02d", i)}
		if i%2 == 0 {
			n.Incarnation = n.ID + ".1" // it has a lease, and nobody knows where it is
		}
		v.Nodes = append(v.Nodes, n)
	}
	all, problems := (&store.Cluster{}).Ask(t.Context(), v)
	if len(all) != 0 || len(problems) != len(v.Nodes) {
		t.Fatalf("%d answered, and %d have an error", len(all), len(problems))
	}
	for id, want := range map[string]string{"n00": "address of node n00 is not known", "n01": "it has no lease"} {
		if got := problems[id].Error(); !strings.Contains(got, want) {
			t.Errorf("%s: %s, want %s", id, got, want)
		}
	}
}

func TestUpgradeIsBlockedUnlessEveryNodeIsKnownToRunTheBinary(t *testing.T) {
	upload := &store.Binary{Name: "tidal", Platform: "linux/amd64"}
	onARM := api.Programs{Running: api.Program{Release: api.Release{OS: "linux", Arch: "arm64"}}}
	for detail, problem := range map[string]error{
		"node a is linux/arm64, and tidal is for linux/amd64": nil,
		"the binaries of these nodes are unknown: a":          errors.New("no answer"),
	} {
		plan := &plans.Plan{Nodes: []plans.Planned{{Node: "a"}}, Options: plans.Options{Binary: "new", Driver: plans.DriverInPlace}}

		check := store.CheckBinary(plan, upload, map[string]api.Programs{"a": onARM}, map[string]error{"a": problem})
		if check.Level != checks.Block || !strings.Contains(check.Detail, detail) {
			t.Errorf("got %+v, want it blocked with %q", check, detail)
		}
	}
}
