package checks_test

import (
	"slices"
	"strings"
	"testing"
	"time"

	"tidal/roll/checks"
	"tidal/roll/clusterview"
	"tidal/roll/clusterview/viewtest"
)

// Each check blocks, or warns, for its own reason, and the others let pass.
func TestEachCheckBlocksForItsOwnReason(t *testing.T) {
	drains := func(v *clusterview.View, q *checks.Question) {
		v.Nodes[2].Draining, v.Nodes[2].Wrong, q.MaxUnavailable = true, []string{"it drains"}, 2
	}
	// downIn takes node c down under --by-zone, with a planned and an observed zone.
	downIn := func(now, was string) func(v *clusterview.View, q *checks.Question) {
		return func(v *clusterview.View, q *checks.Question) {
			v.Nodes[0].Zone, v.Nodes[1].Zone, v.Nodes[2].Zone, v.Nodes[2].Incarnation = "y", "x", now, ""
			q.MaxUnavailable, q.ByZone, q.Zones = 2, true, map[string]string{"a": "y", "b": "x", "c": was}
		}
	}
	onOne := func(v *clusterview.View, _ *checks.Question) {
		v.Nodes[0].MetaVoter, v.Nodes[2].MetaVoter = false, false
	}
	for _, tc := range []struct {
		name   string
		change func(v *clusterview.View, q *checks.Question)
		check  string // "": all pass
		level  checks.Level
		detail string
	}{
		{"all is well", func(*clusterview.View, *checks.Question) {}, "", checks.OK, ""},
		{"an old view", func(v *clusterview.View, q *checks.Question) { q.After = v.At.Add(time.Second) }, "view", checks.Block, "older than the previous step"},
		{"an empty view", func(v *clusterview.View, _ *checks.Question) { v.Nodes = nil }, "view", checks.Block, "lists no nodes"},
		{"a member is missing", func(v *clusterview.View, _ *checks.Question) { v.Nodes = v.Nodes[:2] }, "members", checks.Block, "incomplete: 2 of 3"},
		{"a member too many", func(_ *clusterview.View, q *checks.Question) { q.Expected = []string{"a", "b"} }, "members", checks.Block, "does not know: c"},
		{"the node itself is no member", func(v *clusterview.View, q *checks.Question) {
			q.Expected, v.Nodes = nil, slices.Delete(v.Nodes, 1, 2)
		}, "members", checks.Block, "missing: b"},
		{"another is down", func(v *clusterview.View, _ *checks.Question) { v.Nodes[2].Incarnation = "" }, "budget", checks.Block, "c (it has no lease)"},
		{"another is not ready", func(v *clusterview.View, _ *checks.Question) { v.Nodes[2].Wrong = []string{"behind"} }, "budget", checks.Block, "c (behind)"},
		{"another is down, and two may be", downIn("x", "x"), "budget", checks.Warn, "not ready: c (it has no lease)"},
		{"in another zone", downIn("y", "y"), "budget", checks.Block, "and b is in another zone than c"},
		{"of which the plan knows the zone", downIn("", "x"), "budget", checks.Warn, "not ready: c (it has no lease)"},
		{"of which it knows another", downIn("", "y"), "budget", checks.Block, "and b is in another zone than c"},
		{"another is silent", func(v *clusterview.View, _ *checks.Question) { v.Nodes[2].Silent = "no answer" }, "table-quorum", checks.Block, "t would keep 1 of 3"},
		{"another drains, and two may be down", drains, "table-quorum", checks.Block, "t would keep 1 of 3 replicas that have caught up (a)"},
		{"its vote", drains, "meta-quorum", checks.Block, "would keep 1 of its 3 voters (a) and needs 2"},
		{"the node itself drains", func(v *clusterview.View, _ *checks.Question) { v.Nodes[1].Draining = true }, "", checks.OK, ""},
		{"the node itself is not ready", func(v *clusterview.View, _ *checks.Question) { v.Nodes[1].Wrong = []string{"behind"} }, "", checks.OK, ""},
		{"claimed by a person", func(v *clusterview.View, _ *checks.Question) { v.Nodes[1].Claim = "ann" }, "claims", checks.Block, "claimed by ann"},
		{"no voters", func(v *clusterview.View, _ *checks.Question) {
			for i := range v.Nodes {
				v.Nodes[i].MetaVoter = false
			}
		}, "meta-quorum", checks.Block, "no known voter"},
		{"the metadata on two", func(v *clusterview.View, _ *checks.Question) { v.Nodes[0].MetaVoter = false }, "meta-quorum", checks.Block, "would keep 1 of its 2 voters (c) and needs 2: with two voters, restarting either loses the quorum"},
		{"on two, and tables may wait", func(v *clusterview.View, q *checks.Question) {
			v.Nodes[0].MetaVoter, q.AllowUnavailable = false, true
		}, "meta-quorum", checks.Block, "would keep 1 of its 2"},
		{"on two, of which one is away", func(v *clusterview.View, _ *checks.Question) {
			v.Nodes[0].MetaVoter, v.Nodes[2].Incarnation = false, ""
		}, "meta-quorum", checks.Block, "would keep 0 of its 2 voters (none) and needs 2"},
		{"the metadata on one", onOne, "meta-quorum", checks.Block, "the only voter"},
		{"accepted", func(v *clusterview.View, q *checks.Question) {
			onOne(v, q)
			q.AllowUnavailable = true
		}, "meta-quorum", checks.Warn, "the only voter"},
		{"a table that is elsewhere moves", func(v *clusterview.View, _ *checks.Question) {
			v.Tables = append(v.Tables, viewtest.Table("u", "a", "a", "c"))
			v.Tables[1].Moving = true
		}, "", checks.OK, ""},
		{"a replica is behind", func(v *clusterview.View, _ *checks.Question) { v.Tables[0].Replicas[2].Level = false }, "table-quorum", checks.Block, "t would keep 1 of 3 replicas that have caught up (a) and needs 2"},
		{"of another table", func(v *clusterview.View, _ *checks.Question) {
			v.Tables = append(v.Tables, viewtest.Table("u", "a", "a", "c"))
			v.Tables[1].Replicas[1].Level = false
		}, "", checks.OK, ""},
		{"a single replica here", func(v *clusterview.View, _ *checks.Question) {
			v.Tables = append(v.Tables, viewtest.Table("u", "b", "b"))
		}, "table-single", checks.Block, "u"},
		{"accepted", func(v *clusterview.View, q *checks.Question) {
			v.Tables = append(v.Tables, viewtest.Table("u", "b", "b"))
			q.AllowUnavailable = true
		}, "table-single", checks.Warn, "u"},
		{"a table without an owner", func(v *clusterview.View, _ *checks.Question) { v.Tables[0].Owner = "" }, "owners", checks.Block, "t"},
		{"elsewhere", func(v *clusterview.View, _ *checks.Question) {
			v.Tables = append(v.Tables, viewtest.Table("u", "", "a", "c"))
		}, "owners", checks.Warn, "u"},
		{"a single replica here, whose owner is away", func(v *clusterview.View, q *checks.Question) {
			v.Tables = append(v.Tables, viewtest.Table("u", "", "b"))
			q.AllowUnavailable = true
		}, "owners", checks.Warn, "u"}, // it needs no other one to come back
		{"a replica on its way", func(v *clusterview.View, _ *checks.Question) { v.Tables[0].Moving = true }, "moves", checks.Block, "t"},
		{"a request was refused", func(_ *clusterview.View, q *checks.Question) { q.Refused = 1 }, "refused", checks.Block, "1 requests"},
		{"as many as may be", func(_ *clusterview.View, q *checks.Question) { q.Refused, q.MaxRefusals = 3, 3 }, "", checks.OK, ""},
	} {
		v, q := viewtest.Healthy(), checks.Question{Nodes: []string{"b"}, Expected: []string{"a", "b", "c"}}
		tc.change(v, &q)
		got := checks.BeforeStop(v, q)
		i := slices.IndexFunc(got, func(c checks.Check) bool { return c.Name == tc.check })
		switch {
		case tc.check == "":
			for _, c := range got {
				if c.Level != checks.OK {
					t.Errorf("%s: %+v", tc.name, c)
				}
			}
		case i < 0 || got[i].Level != tc.level || !strings.Contains(got[i].Detail, tc.detail):
			t.Errorf("%s: want %s %s %q, got %+v", tc.name, tc.check, tc.level, tc.detail, got)
		case tc.level == checks.Block && got[i].Hint == "":
			t.Errorf("%s: no hint", tc.name)
		}
	}
}

// The hint for a healthy but small cluster does not mention missing nodes.
func TestHintForSmallClusterNamesNoMissingNodes(t *testing.T) {
	for voters, want := range map[int]string{1: "--allow-unavailable", 2: "add a third node", 3: "bring the other voters back"} {
		v, q := viewtest.Healthy(), checks.Question{Nodes: []string{"b"}}
		v.Nodes[0].MetaVoter, v.Nodes[2].MetaVoter = voters == 3, voters > 1
		if voters == 3 {
			v.Nodes[2].Incarnation = ""
		}
		all := checks.Blocked(checks.BeforeStop(v, q))
		i := slices.IndexFunc(all, func(c checks.Check) bool { return c.Name == "meta-quorum" })
		if i < 0 || !strings.Contains(all[i].Hint, want) {
			t.Errorf("%d voters: %+v, want %q", voters, all, want)
		}
	}
}

// Two nodes may go together only where every quorum survives both.
func TestNodesStopTogetherOnlyIfEveryQuorumSurvives(t *testing.T) {
	v := viewtest.Healthy()
	for _, id := range []string{"d", "e"} {
		v.Nodes = append(v.Nodes, clusterview.Node{ID: id, Incarnation: id + ".1.00000001", MetaVoter: true})
	}
	v.Tables = []clusterview.Table{viewtest.Table("five", "a", "a", "b", "c", "d", "e"), viewtest.Table("three", "a", "a", "b", "c")}
	q := checks.Question{Nodes: []string{"b", "d"}, MaxUnavailable: 2}
	if all := checks.Blocked(checks.BeforeStop(v, q)); len(all) > 0 {
		t.Errorf("b and d: %+v", all)
	}
	q.Nodes = []string{"b", "c"}
	all := checks.Blocked(checks.BeforeStop(v, q))
	if len(all) != 1 || all[0].Name != "table-quorum" || !strings.Contains(all[0].Detail, "three would keep 1") || strings.Contains(all[0].Detail, "five") {
		t.Errorf("b and c: %+v", all)
	}
}

// TestCutOffVoterDoesNotCount, even where the budget allows two nodes to be down.
func TestCutOffVoterDoesNotCount(t *testing.T) {
	v := viewtest.Healthy()
	n, _ := v.Node("c")
	n.CutOff, n.Wrong = true, []string{"it is not heard"}
	blocked := checks.Blocked(checks.BeforeStop(v, checks.Question{Nodes: []string{"b"}, MaxUnavailable: 2}))
	if len(blocked) == 0 || !strings.HasSuffix(blocked[0].Detail, "not available: c (it is not heard)") {
		t.Errorf("%+v", blocked)
	}
}
