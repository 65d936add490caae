package checks_test

import (
	"strings"
	"testing"

	"tidal/roll/checks"
	"tidal/roll/clusterview"
	"tidal/roll/clusterview/viewtest"
	"tidal/roll/plans"
)

// A generic cluster has the same checks, and those that cannot be evaluated
// are unknown.
func TestGenericClusterReportsUnevaluableChecksAsUnknown(t *testing.T) {
	for _, tc := range []struct {
		name   string
		change func(v *clusterview.View, q *checks.Question)
		check  string // "": all pass
		detail string
	}{
		{"all is well", func(*clusterview.View, *checks.Question) {}, "", ""},
		{"an empty view", func(v *clusterview.View, _ *checks.Question) { v.Nodes = nil }, "view", "lists no nodes"},
		{"a member is missing", func(v *clusterview.View, _ *checks.Question) { v.Nodes = v.Nodes[:2] }, "members", "incomplete: 2 of 3"},
		{"another is not ready", func(v *clusterview.View, _ *checks.Question) { v.Nodes[2].Wrong = []string{"503"} }, "budget", "c (503)"},
		{"two at once", func(v *clusterview.View, q *checks.Question) { q.Nodes, q.MaxUnavailable = []string{"b", "c"}, 2 }, "quorum", "without b, c 1 of 3 nodes would be ready (a), and 2 are needed"},
		{"another is silent, and that is allowed", func(v *clusterview.View, q *checks.Question) {
			v.Nodes[2].Silent, q.MaxUnavailable = "no answer", 2
		}, "quorum", "without b 1 of 3 nodes"},
		{"all must be ready", func(v *clusterview.View, _ *checks.Question) { v.Quorum = 3 }, "quorum", "2 of 3 nodes would be ready (a, c), and 3 are needed"},
		{"the canary failed", func(_ *clusterview.View, q *checks.Question) { q.Canary, q.Refused = true, 3 }, "refused", "3 attempts of the canary failed since the roll began; the limit is 0"},
		{"all are of one run", func(v *clusterview.View, _ *checks.Question) {
			for i := range v.Nodes {
				v.Nodes[i].Incarnation = "Start"
			}
		}, "", ""},
		{"that is allowed", func(_ *clusterview.View, q *checks.Question) { q.Canary, q.Refused, q.MaxRefusals = true, 3, 3 }, "", ""},
	} {
		t.Run(tc.name, func(t *testing.T) {
			v := viewtest.Generic()
			q := checks.Question{Kind: clusterview.KindGeneric, Nodes: []string{"b"}, Expected: []string{"a", "b", "c"}, MaxUnavailable: 1}
			tc.change(v, &q)
			all := checks.BeforeStop(v, q)
			unknown := 0
			var first checks.Check
			for _, c := range all {
				if c.Level == checks.Unknown {
					unknown++
				}
				if warned := c.Name == "view" && c.Level == checks.Warn; warned != (tc.name == "all are of one run") && c.Name == "view" {
					t.Errorf("%+v", c)
				}
				if c.Level == checks.Block && c.Name == tc.check {
					first = c
				}
			}
			if want := 1; (q.Canary && unknown != want-1) || (!q.Canary && unknown != want) {
				t.Errorf("%d checks are unknown: %+v", unknown, all)
			}
			blocked := checks.Blocked(all)
			if (tc.check == "" && len(blocked) > 0) || (tc.check != "" && !strings.Contains(first.Detail, tc.detail)) {
				t.Errorf("%+v", blocked)
			}
		})
	}
}

// Node c is down in all cases.
func TestOnlyAProfileLetsARollGoOnBesideANodeThatIsAway(t *testing.T) {
	for _, tc := range []struct {
		name, profile string
		options       plans.Options
		bIsNotReady   bool
		isBlocked     bool
	}{
		{"c is skipped", "patroni", plans.Options{Skip: []string{"c"}}, false, false},
		{"c is only not selected", "patroni", plans.Options{Only: []string{"b"}}, false, true},
		{"c is skipped without a profile", "", plans.Options{Skip: []string{"c"}}, false, true},
		{"b needs a repair", "patroni", plans.Options{Only: []string{"b"}}, true, false},
		{"b needs a repair without a profile", "", plans.Options{Only: []string{"b"}}, true, true},
	} {
		v := viewtest.Generic()
		v.Profile = tc.profile
		v.Quorum = 1
		v.Nodes[2].Silent = "no answer"
		if tc.bIsNotReady {
			v.Nodes[1].Wrong = []string{"it does not stream"}
		}

		p, err := plans.New(v, tc.options)
		if err != nil {
			t.Fatal(err)
		}
		if blocked := checks.Blocked(p.Checks); (len(blocked) > 0) != tc.isBlocked {
			t.Errorf("%s: these checks block: %+v", tc.name, blocked)
		}
	}
}

// A skipped node that fails during the roll is news to the operator.
func TestSkippedNodeIsExcusedOnlyIfItWasAwayAtThePlan(t *testing.T) {
	v := viewtest.Generic()
	v.Profile = "etcd"
	p, err := plans.New(v, plans.Options{Skip: []string{"c"}})
	if err != nil || len(p.Excused()) > 0 {
		t.Errorf("these nodes are excused: %v, %v", p.Excused(), err)
	}
}

func TestNodeOutsideTheQuorumDoesNotCount(t *testing.T) {
	v := viewtest.Generic()
	v.Profile = "etcd"
	v.Nodes[2].OutsideQuorum = true

	blocked := checks.Blocked(checks.BeforeStop(v, checks.Question{Nodes: []string{"b"}}))
	if len(blocked) != 1 || !strings.Contains(blocked[0].Detail, "1 of 2 nodes") || !strings.Contains(blocked[0].Hint, "add nodes") {
		t.Errorf("these checks block: %+v", blocked)
	}
}
