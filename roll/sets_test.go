package roll_test

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"

	"tidal/roll"
	"tidal/roll/checks"
	"tidal/roll/clusterview"
	"tidal/roll/clusterview/viewtest"
	"tidal/roll/plans"
)

// shards returns a generic cluster with a node for each letter, which names its group. Capitals lead.
func shards(groups string) *clusterview.View {
	v := viewtest.Generic()
	v.Nodes, v.Quorum, v.MetaLeader = nil, 1, ""
	for i, g := range groups {
		n := clusterview.Node{ID: fmt.Sprint("n", i+1), Incarnation: fmt.Sprint(i), Group: strings.ToLower(string(g)), MetaVoter: true, Role: clusterview.RoleFollower}
		n.Leads = n.Group != string(g)
		if n.Leads {
			n.Role = clusterview.RoleLeader
		}
		v.Nodes = append(v.Nodes, n)
	}
	return v
}

func setsOf(p *plans.Plan) string {
	var out strings.Builder
	for i, n := range p.Nodes {
		switch {
		case n.Skip != "":
			continue
		case i > 0 && n.Set == p.Nodes[i-1].Set:
			out.WriteString("+")
		case i > 0:
			out.WriteString(" ")
		}
		out.WriteString(n.Node)
	}
	return out.String()
}

func TestPlanHasSetsThatKeepGroupsAndLeadersApart(t *testing.T) {
	for _, tc := range []struct {
		groups  string
		options plans.Options
		want    string
	}{
		{"xxyy", plans.Options{MaxUnavailable: 1}, "n1 n2 n3 n4"},
		{"xxyy", plans.Options{MaxUnavailable: 3}, "n1+n3 n2+n4"},
		{"xxyy", plans.Options{MaxUnavailable: 2, Only: []string{"n1", "n2"}}, "n1 n2"},
		{"XxYyZz", plans.Options{MaxUnavailable: 2}, "n2+n4 n6 n1+n3 n5"},
		{"uvwxyz", plans.Options{MaxUnavailable: 2, PauseAfter: 3}, "n1+n2 n3 n4+n5 n6"},
	} {
		p, err := plans.New(shards(tc.groups), tc.options)
		if err != nil || setsOf(p) != tc.want || len(checks.Blocked(p.Checks)) > 0 {
			t.Errorf("%s with %+v: the sets are %s, want %s; %v, %v", tc.groups, tc.options, setsOf(p), tc.want, checks.Blocked(p.Checks), err)
		}
	}
}

func TestPlanChecksWholeSets(t *testing.T) {
	p, err := plans.New(shards("XxYyZz"), plans.Options{MaxUnavailable: 2})
	if err != nil || !strings.Contains(fmt.Sprint(p.Checks), "4 of 6 nodes would be ready") {
		t.Errorf("%v, %v", p.Checks, err)
	}
}

func TestNodeDoesNotStopWhileItsGroupHasNodeDown(t *testing.T) {
	for group, blocks := range map[string]bool{"x": true, clusterview.GroupUnknown: true, "y": false} {
		v := shards("xyy")
		v.Nodes[1].Silent, v.Nodes[1].Group = "refused", group
		blocked := checks.Blocked(checks.BeforeStop(v, checks.Question{Nodes: []string{"n1"}, MaxUnavailable: 2}))
		if blocks != (len(blocked) == 1 && blocked[0].Name == "groups") {
			t.Errorf("with a node of group %s down: %v", group, blocked)
		}
	}
}

func TestRollStopsTogetherOnlyWhatThePlanShows(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, planned := sized(5), ""
		_, err := s.run(t, plans.Options{MaxUnavailable: 2}, func(r *roll.Runner) {
			planned = setsOf(r.Plan)
			s.view.Nodes[2].Owned = 5 // c is no longer next to b in the order
		})
		if got := s.batches(); err != nil || planned != "b+c d+e a" || got != "b+c d+e a" {
			t.Errorf("planned %s, and stopped %s: %v", planned, got, err)
		}
	})
}
