package cluster

import (
	"strings"
	"testing"

	"tidal/node/api"
	"tidal/node/internal/format/wire"
	"tidal/node/internal/state/meta"
	"tidal/node/rules/quorum"
)

// A node stops without approval only if no group has a quorum with it. Groups that can
// never do without it are ignored.
func TestStopNeedsApprovalWhileAGroupHasQuorum(t *testing.T) {
	members := func(voters ...string) (out []wire.Member) {
		for _, n := range voters {
			out = append(out, wire.Member{Node: n, Voter: true})
		}
		return append(out, wire.Member{Node: "x"}, wire.Member{Node: "y"}) // learners
	}
	table := func(nodes ...string) *wire.Table {
		t := &wire.Table{Name: "t"}
		for _, n := range nodes {
			t.Replicas = append(t.Replicas, wire.Replica{Node: n, Voter: true})
		}
		return t
	}
	for _, tt := range []struct {
		name  string
		view  meta.View
		heard map[string]bool
		want  bool
	}{
		{"the last of three", meta.View{Members: members("a", "b", "c")}, nil, false},
		{"one of two of three", meta.View{Members: members("a", "b", "c")}, map[string]bool{"b": true}, true},
		{"cut off with a learner", meta.View{Members: members("a", "b", "c")}, map[string]bool{"x": true}, false},
		{"two of five", meta.View{Members: members("a", "b", "c", "d", "e")}, map[string]bool{"b": true}, false},
		{"two of five, and of a table's three", meta.View{
			Members: members("a", "b", "c", "d", "e"), Tables: []*wire.Table{table("a", "b", "c")},
		}, map[string]bool{"b": true}, true},
		{"a table of others", meta.View{
			Members: members("a", "b", "c", "d", "e"), Tables: []*wire.Table{table("b", "c", "d")},
		}, map[string]bool{"b": true}, false},
		{"a table of its own", meta.View{Members: members("a", "b", "c"), Tables: []*wire.Table{table("a")}}, nil, false},
		{"two of two", meta.View{Members: members("a", "b")}, map[string]bool{"b": true}, false},
	} {
		if got := inAnyReachableQuorum(&tt.view, "a", tt.heard); got != tt.want {
			t.Errorf("%s: needed is %t", tt.name, got)
		}
	}
}

func TestStopWaitsOnlyForAQuorumThatItWouldBreak(t *testing.T) {
	v := &meta.View{Tables: []*wire.Table{{Name: "t"}}}
	for _, n := range []string{"a", "b", "c"} {
		v.Members = append(v.Members, wire.Member{Node: n, Voter: true})
		v.Tables[0].Replicas = append(v.Tables[0].Replicas, wire.Replica{Node: n, Voter: true})
	}
	connected := quorum.Nodes{"a": nil, "b": nil}
	for name, tc := range map[string]struct {
		running, full string
		answering     quorum.Nodes
		want          string
	}{
		"all is well":            {"ab", "", connected, ""},
		"another disk is full":   {"ab", "a", connected, "with space on the disk, 1 of the 2"},
		"its own disk is full":   {"ab", "c", connected, ""},
		"puts have stopped":      {"ab", "ab", connected, ""},
		"all disks are full":     {"ab", "abc", connected, ""},
		"a link is broken":       {"ab", "", quorum.Nodes{"a": nil, "b": {"a"}}, "node b cannot reach a"},
		"another is stalled":     {"ab", "", quorum.Nodes{"a": nil}, "1 of the 2"},
		"the survey has failed":  {"ab", "", nil, "0 of the 2"},
		"the quorum is gone now": {"", "", nil, ""},
	} {
		facts := stopFacts{node: "c", running: strings.Split(tc.running, ""), answering: tc.answering, fullDisks: strings.Split(tc.full, "")}
		if got := facts.quorumLoss(v); (got == "") != (tc.want == "") || !strings.Contains(got, tc.want) {
			t.Errorf("%s: got %q, want %q", name, got, tc.want)
		}
	}
}

// Full disks refuse a write, but absent voters do not. All peers are
// down in this test.
func TestAbsentVotersDoNotRefuseWrites(t *testing.T) {
	w := newMetaFixture(t)
	w.do(wire.MetaCommand{Kind: wire.MetaCreateTable, Name: "t", Nodes: []string{"a", "b", "c"}})
	c := idleCluster(w.state.View())
	id := c.View().Tables[0].ID
	for _, tt := range []struct {
		a, b bool // full
		want api.Code
	}{{false, true, ""}, {true, false, api.CodeNoOwner}, {true, true, api.CodeDiskFull}} {
		c.Peers.fullDisks.setOwn(tt.a)
		c.Peers.fullDisks.setPeer("b", tt.b)
		switch err := c.Peers.MayWrite(id); {
		case err == nil && tt.want == "":
		case err == nil || api.CodeOf(err) != tt.want:
			t.Errorf("full are %+v: %v", tt, err)
		}
	}
}
