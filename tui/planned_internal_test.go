package tui

import (
	"encoding/json"
	"testing"
	"time"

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

func TestSmallScreenShowsLeaseAndLag(t *testing.T) {
	f := healthyCluster()
	f.p.Status.Window.Nodes["a"] = api.Load{Lag: new(int64(150))}
	f.p.Status.Members[0].Lease.Version = "0.3.0-dev+1a2b3c4"
	screenOf(t, f, "none", true, 80, 24).matches(t, "LEASE +LAG", `a +\* serving +[\d.]+s +150 `)
}

func TestAbsenceIsARestartOnlyWhileTheNodeIsExpectedBack(t *testing.T) {
	f := healthyCluster()
	shows := func(patterns ...string) {
		t.Helper()
		screenOf(t, f, "none", true, 80, 24).matches(t, patterns...)
	}
	stop := func(m *api.Member) {
		m.Live, m.Lease = false, nil
		f.p.Locals[m.Node] = Local{Err: "refused"}
	}
	s := f.p.Status
	s.Time, s.Window.Tolerance = f.p.At, &api.Tolerance{AtRisk: 1}
	stop(&s.Members[1])
	shows("TROUBLE")
	f.p.Events = []api.Event{{Time: s.Time, Kind: api.EventLeaseEnded, Member: "b", Why: "given up"}}
	shows("prod +restarting", "- node b restarts", "b +- restarting")
	f.p.Events[0].Time = s.Time.Add(-time.Minute)
	shows("TROUBLE")
	f.p.Roll = &api.Roll{Status: api.RollRunning, Nodes: []api.RollNode{{Node: "b", State: "stop"}}}
	shows("prod +rolling", "b +- restarting")
	f.p.Roll.Status = api.RollPaused
	shows("TROUBLE")
	f.p.Roll.Status = api.RollRunning
	stop(&s.Members[2])
	shows("TROUBLE", "node b is down", "node c is down")
}

func TestShutdownOfALeavingNodeIsNoRestart(t *testing.T) {
	f := healthyCluster()
	s := f.p.Status
	m := &s.Members[1]
	s.Time, m.Live, m.Lease = f.p.At, false, nil
	f.p.Locals[m.Node] = Local{Err: "refused"}
	f.p.Events = []api.Event{{Time: s.Time, Kind: api.EventLeaseEnded, Member: m.Node, Why: "given up"}}
	screenOf(t, f, "none", true, 80, 24).matches(t, "b +- restarting")
	m.Leaving = true
	screenOf(t, f, "none", true, 80, 24).matches(t, `b +\S+ (leaving|down)`)
}

func TestTableWithoutOwnerIsTroubleOnlyAfterAHandOversTime(t *testing.T) {
	f := healthyCluster()
	f.p.Status.Window.States[api.TableNoOwner] = 1
	for since, want := range map[time.Duration]string{time.Second: "all well", 3 * time.Second: "TROUBLE"} {
		f.p.allOwnedAt = f.p.At.Add(-since)
		screenOf(t, f, "none", true, 80, 24).matches(t, want)
	}
}

func TestStoppingNodeIsNotJoining(t *testing.T) {
	if v := new(api.Overview).View(&api.Member{}, &api.LocalStatus{Phase: "drain"}, ""); v.State != api.MemberDraining {
		t.Error(v.State)
	}
}

func TestFindingsOfTheNodesDecideTheVerdict(t *testing.T) {
	f := healthyCluster()
	for want, planned := range map[string]bool{"prod +degraded": false, "prod +serving": true} {
		f.p.Status.Window.Findings = []api.Finding{{Text: "a finding", Planned: planned}}
		screenOf(t, f, "none", true, 80, 24).matches(t, want, "a finding")
	}
}

func TestAdministrativeRequestsAreSentences(t *testing.T) {
	for request, want := range map[string]string{
		`POST /v1/nodes/b/restart {"ttl":"30s"}`:            "ann ordered a restart of node b",
		"POST /v1/node/drain":                               "ann ordered a drain of node a",
		"PUT /v1/tables/t?replicas=3":                       "ann created table t",
		"PUT /v1/tables/t/limits {}":                        "ann set the limits of table t",
		`PUT /v1/tables/t/restore {"id":"x","closed":true}`: "ann began to restore table t",
		`PUT /v1/tables/t/restore {"id":"x","index":9}`:     "ann restored table t",
		"POST /v1/rolls":                                    "ann started a roll",
		"POST /v2":                                          "client ann: POST /v2",
		"":                                                  "client ann: other requests",
	} {
		if got := sentence(&api.Event{Kind: api.EventAdmin, Node: "a", Client: "ann", Request: request}); got != want {
			t.Errorf("%s: %s", request, got)
		}
	}
}

func TestExpiredLeaseIsNoRestart(t *testing.T) {
	f := healthyCluster()
	s := f.p.Status
	s.Time = f.p.At
	s.Members[1].Live, s.Members[1].Lease = false, nil
	f.p.Locals["b"] = Local{Err: "refused"}
	f.p.Events = []api.Event{{Time: s.Time, Kind: api.EventLeaseEnded, Member: "b", Why: "expired"}}
	screenOf(t, f, "none", true, 80, 24).matches(t, "node b is down")
}

func TestSentenceNamesTheFailureOfARequest(t *testing.T) {
	e := api.Event{Kind: api.EventAdmin, Client: "ann", Request: "DELETE /v1/tables/t", Why: "forbidden", Count: 2}
	if got := sentence(&e); got != "ann asked to drop table t, and failed with forbidden (2 times)" {
		t.Error(got)
	}
}

func TestPausedRollIsNotDegraded(t *testing.T) {
	f := healthyCluster()
	f.p.Roll = &api.Roll{ID: 4, Status: api.RollPaused, Why: "it was asked to"}
	screenOf(t, f, "none", true, 80, 24).matches(t, "paused +nodes 3/3", "roll 4 is paused")
}

func TestRequestsAboutDifferentNodesAreNoRepeats(t *testing.T) {
	atA := api.Event{Kind: api.EventAdmin, Node: "a", Request: "PUT /v1/node/issuer", Count: 1}
	atB := atA
	atB.Node = "b"
	if folded := api.FoldEvents([]api.Event{atA, atB, atB}); len(folded) != 2 || folded[1].Count != 2 {
		t.Errorf("%+v", folded)
	}
}
