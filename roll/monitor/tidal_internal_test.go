package monitor

import (
	"testing"

	"tidal/node/api"
)

func TestVerdictTellsAnOutageFromASurvivedFault(t *testing.T) {
	survives := api.Table{State: api.TableDegraded}
	stopped := api.Table{State: api.TableNoQuorum}
	for _, tc := range []struct {
		node   api.MemberState
		leader string
		tables []api.Table
		want   string
	}{
		{api.MemberServing, "a", []api.Table{survives}, "degraded"},
		{api.MemberServing, "", nil, "degraded"},
		{api.MemberDraining, "a", nil, "degraded"},
		{api.MemberServing, "a", []api.Table{survives, stopped}, "partly unavailable"},
		{api.MemberServing, "a", []api.Table{stopped}, "unavailable"},
		{api.MemberNotReady, "", nil, "unavailable"},
	} {
		report := Status{
			Status: api.Status{MetaLeader: tc.leader, Tables: tc.tables},
			Nodes:  []Node{{State: tc.node}},
		}
		if got := report.Verdict(); got != tc.want {
			t.Errorf("the verdict on %+v is %q", tc, got)
		}
	}
}

func TestHeadlineOfAClusterThatHasNotFormedShowsNoZeros(t *testing.T) {
	const want = "node a runs, and waits to form or join cluster prod"
	if got := Headline(&api.Status{Node: "a", Cluster: "prod"}, 0, 0); got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
