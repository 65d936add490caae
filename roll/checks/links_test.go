package checks_test

import (
	"strings"
	"testing"
	"time"

	"tidal/roll/checks"
	"tidal/roll/clusterview"
	"tidal/roll/plans"
)

func TestChecksOfLinksCrashesAndUnfitNodes(t *testing.T) {
	// The nodes a, b and c vote on the metadata, and the table is on c, d and e.
	for name, tc := range map[string]struct {
		stopping string
		faulty   clusterview.Node
		want     string // the checks that do not pass
	}{
		"a link of the metadata":  {"a", clusterview.Node{ID: "b", Unreached: []string{"c"}}, "links block"},
		"a link of a table":       {"c", clusterview.Node{ID: "e", Unreached: []string{"d"}}, "links block"},
		"a link of another group": {"a", clusterview.Node{ID: "e", Unreached: []string{"d"}}, "links warn"},
		"a link of a batch":       {"ad", clusterview.Node{ID: "e", Unreached: []string{"c"}}, "links block"},
		"a link to the node":      {"a", clusterview.Node{ID: "b", Unreached: []string{"a"}}, ""},
		"a needed node crashes":   {"a", clusterview.Node{ID: "b", Crashing: true}, "crashes warn"},
		"another node crashes":    {"a", clusterview.Node{ID: "e", Crashing: true}, ""},
		"the node itself crashes": {"a", clusterview.Node{ID: "a", Crashing: true}, ""},
		"a stalled voter":         {"a", clusterview.Node{ID: "b", Unfit: true}, "meta-quorum block"},
		"a stalled replica":       {"d", clusterview.Node{ID: "e", Unfit: true}, "table-quorum block"},
	} {
		v := &clusterview.View{At: time.Unix(1, 0), Tables: []clusterview.Table{{Owner: "c", Replicas: []clusterview.Replica{{Node: "c", Level: true}, {Node: "d", Level: true}, {Node: "e", Level: true}}}}}
		for _, id := range []string{"a", "b", "c", "d", "e"} {
			n := clusterview.Node{ID: id}
			if id == tc.faulty.ID {
				n = tc.faulty
			}
			n.Incarnation = id + ".1"
			n.MetaVoter = id <= "c"
			v.Nodes = append(v.Nodes, n)
		}
		var got []string
		for _, c := range checks.BeforeStop(v, checks.Question{Nodes: strings.Split(tc.stopping, ""), MaxUnavailable: 2}) {
			if c.Level != checks.OK {
				got = append(got, c.Name+" "+string(c.Level))
			}
		}
		if strings.Join(got, ", ") != tc.want {
			t.Errorf("%s: got %q, want %q", name, got, tc.want)
		}
	}
}

func TestCrashingNodeIsRolledFirst(t *testing.T) {
	v := &clusterview.View{MetaLeader: "b", Nodes: []clusterview.Node{{ID: "a", Incarnation: "a.1"}, {ID: "b", Incarnation: "b.9", Crashing: true}}}
	if got := plans.Order(v, v.IDs()); got[0] != "b" {
		t.Errorf("the order is %v", got)
	}
}
