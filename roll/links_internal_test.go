package roll

import (
	"strings"
	"testing"
	"time"
)

func TestChecksOfLinksCrashesAndUnfitNodes(t *testing.T) {
	// The nodes a, b and c vote on the metadata, and the table is on c, d and e.
	for name, tc := range map[string]struct {
		stopping string
		faulty   Node
		want     string // the checks that do not pass
	}{
		"a link of the metadata":  {"a", Node{ID: "b", Unreached: []string{"c"}}, "links block"},
		"a link of a table":       {"c", Node{ID: "e", Unreached: []string{"d"}}, "links block"},
		"a link of another group": {"a", Node{ID: "e", Unreached: []string{"d"}}, "links warn"},
		"a link of a batch":       {"ad", Node{ID: "e", Unreached: []string{"c"}}, "links block"},
		"a link to the node":      {"a", Node{ID: "b", Unreached: []string{"a"}}, ""},
		"a needed node crashes":   {"a", Node{ID: "b", Crashing: true}, "crashes warn"},
		"another node crashes":    {"a", Node{ID: "e", Crashing: true}, ""},
		"the node itself crashes": {"a", Node{ID: "a", Crashing: true}, ""},
		"a stalled voter":         {"a", Node{ID: "b", Unfit: true}, "meta-quorum block"},
		"a stalled replica":       {"d", Node{ID: "e", Unfit: true}, "table-quorum block"},
	} {
		v := &View{At: time.Unix(1, 0), Tables: []Table{{Owner: "c", Replicas: []Replica{{"c", true}, {"d", true}, {"e", true}}}}}
		for _, id := range []string{"a", "b", "c", "d", "e"} {
			n := Node{ID: id}
			if id == tc.faulty.ID {
				n = tc.faulty
			}
			n.Incarnation = id + ".1"
			n.MetaVoter = id <= "c"
			v.Nodes = append(v.Nodes, n)
		}
		var got []string
		for _, c := range Checks(v, Question{Nodes: strings.Split(tc.stopping, ""), MaxUnavailable: 2}) {
			if c.Level != OK {
				got = append(got, c.Name+" "+string(c.Level))
			}
		}
		if strings.Join(got, ", ") != tc.want {
			t.Errorf("%s: got %q, want %q", name, got, tc.want)
		}
	}
}

func TestCrashingNodeIsRolledFirst(t *testing.T) {
	v := &View{MetaLeader: "b", Nodes: []Node{{ID: "a", Incarnation: "a.1"}, {ID: "b", Incarnation: "b.9", Crashing: true}}}
	if got := Order(v, v.IDs()); got[0] != "b" {
		t.Errorf("the order is %v", got)
	}
}
