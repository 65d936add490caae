package plans_test

import (
	"fmt"
	"strings"
	"testing"

	"tidal/roll/clusterview"
	"tidal/roll/clusterview/viewtest"
	"tidal/roll/plans"
)

func TestUnreadyNodesGoFirstAndMetadataLeaderLast(t *testing.T) {
	v := viewtest.Healthy()
	v.Nodes[1].Owned, v.Nodes[2].Owned = 5, 2
	if got := fmt.Sprint(plans.Order(v, v.IDs())); got != "[c b a]" {
		t.Errorf("the leader of the metadata last: %s", got)
	}
	v.Nodes[0].Wrong = []string{"behind"}
	if got := fmt.Sprint(plans.Order(v, v.IDs())); got != "[a c b]" {
		t.Errorf("what is not ready first: %s", got)
	}
}

func TestPlanSelectsNodesAndDetectsChanges(t *testing.T) {
	v := viewtest.Healthy()
	v.Nodes[2].Version = "2.0"
	p, err := plans.New(v, plans.Options{Version: "2.0", Skip: []string{"b"}, MaxUnavailable: 1})
	if err != nil || fmt.Sprint(p.Rolled()) != "[a]" {
		t.Fatalf("%+v, %v", p, err)
	}
	for _, n := range p.Nodes {
		if want := map[string]string{"a": "", "b": "excluded by --skip", "c": "it runs 2.0 already"}[n.Node]; n.Skip != want {
			t.Errorf("%+v, want skipped %q", n, want)
		}
	}
	if _, err := plans.New(v, plans.Options{Only: []string{"x"}}); err == nil || !strings.Contains(err.Error(), "there is no node x") {
		t.Errorf("of no member: %v", err)
	}
	if changes := p.Changes(v); len(changes) > 0 {
		t.Errorf("nothing has changed: %q", changes)
	}
	for name, change := range map[string]func(v *clusterview.View){
		"and this is":            func(v *clusterview.View) { v.ClusterID = "c2" },
		"a has the boot id a.2.": func(v *clusterview.View) { v.Nodes[0].Incarnation = "a.2.00000001" },
		"the boot id none":       func(v *clusterview.View) { v.Nodes[0].Incarnation = "" },
		"has another disk":       func(v *clusterview.View) { v.Nodes[0].Disk = "new" },
		"a runs 3.0":             func(v *clusterview.View) { v.Nodes[0].Version = "3.0" },
		"d is new":               func(v *clusterview.View) { v.Nodes = append(v.Nodes, clusterview.Node{ID: "d"}) },
		"no longer a member":     func(v *clusterview.View) { v.Nodes = v.Nodes[:2] },
		"replicas have changed":  func(v *clusterview.View) { v.Tables[0].Replicas = v.Tables[0].Replicas[:2] },
	} {
		v := viewtest.Healthy()
		v.Nodes[2].Version = "2.0"
		change(v)
		if got := fmt.Sprint(p.Changes(v)); !strings.Contains(got, name) {
			t.Errorf("changes %s, want %q", got, name)
		}
	}
}
