package monitor

import (
	"strings"
	"testing"
	"time"

	"tidal/node/api"
	"tidal/roll"
	"tidal/roll/recipe/probed"
)

func TestCertificateDegradesTheClusterOnlyOnceItHasExpired(t *testing.T) {
	for remaining, wantDegraded := range map[time.Duration]bool{time.Hour: false, -time.Hour: true} {
		var report Report
		report.Time = time.Now()
		expires := report.Time.Add(remaining)
		report.Nodes = []probed.Node{{Node: "a", State: probed.Serving, Expires: &expires, ExpiresSoon: true}}
		report.addFindings()
		if report.Degraded != wantDegraded || len(report.Findings) != 1 {
			t.Errorf("with %s left, the findings are %+v", remaining, report.Findings)
		}
	}
}

func TestRollExcusesOnlyANodeThatItHasDrained(t *testing.T) {
	for step, want := range map[roll.State]probed.State{roll.StateCheck: probed.Down, roll.StateStop: probed.Restarting} {
		record := api.RollNode{Node: "a", State: string(step), Steps: []api.RollStep{{State: string(step)}}}
		report := Report{Roll: &api.Roll{Status: api.RollRunning, Nodes: []api.RollNode{record}}}
		report.Nodes = []probed.Node{{Node: "a", State: probed.Down}}
		report.excuseRestarts()
		if got := report.Nodes[0].State; got != want {
			t.Errorf("at the step %s the node is %s, want %s", step, got, want)
		}
	}
}

func TestUnknownMemberPortIsAWarningThatNamesItsValue(t *testing.T) {
	var report Report
	report.Nodes = []probed.Node{{Node: "a", State: probed.Serving, Unknown: map[probed.Probe]string{probed.MemberPorts: "refused"}}}
	report.addFindings()
	if report.Degraded || len(report.Findings) != 1 || !strings.Contains(report.Findings[0].Text, "check_member_ports") {
		t.Errorf("the findings are %+v", report.Findings)
	}
}

func TestHoldIsShownWhileItLastsAndOnlyAPausedPoolerDegrades(t *testing.T) {
	holding := api.RollNode{Node: "a", State: string(roll.StateClaim), Data: []byte(`{"handover": {"holds_poolers": true}}`)}
	report := Report{Roll: &api.Roll{Status: api.RollRunning, Nodes: []api.RollNode{holding}}}
	report.Nodes = []probed.Node{{Node: "a", State: probed.Serving}}
	report.addFindings()
	if report.Degraded || len(report.Findings) != 1 || report.Findings[0].Kind != kindHold {
		t.Errorf("during the hold, the findings are %+v", report.Findings)
	}

	report.Roll.Silent = new(time.Hour.Milliseconds())
	report.pausedPoolers = []api.Finding{{Severe: true, Text: "paused"}}
	report.addFindings()
	if !report.Degraded || len(report.Findings) != 2 || report.Findings[0].Text != "paused" {
		t.Errorf("after the roll was killed, the findings are %+v", report.Findings)
	}
}

func TestRouteThatFailsDegradesTheCluster(t *testing.T) {
	var report Report
	report.Nodes = []probed.Node{{Node: "a", State: probed.Serving}}
	report.RouteFailure = "it is refused"
	report.addFindings()
	if !report.Degraded || report.Findings[0].Kind != kindRoute {
		t.Errorf("the findings are %+v", report.Findings)
	}
}

func TestLossOfAnAbortedRollDegradesTheClusterAndLetsOnlyItsNodeStop(t *testing.T) {
	report := Report{losses: []roll.EarlierLoss{{Node: "b", Text: "node b lacks a user"}}}
	report.Nodes = []probed.Node{{Node: "a", State: probed.Serving, MayStop: new(true)}, {Node: "b", State: probed.Serving, MayStop: new(true)}}
	report.forbidStopsBesideLosses()
	report.addFindings()
	if !report.Degraded || *report.Nodes[0].MayStop || !*report.Nodes[1].MayStop {
		t.Errorf("the findings are %+v, and the nodes %+v", report.Findings, report.Nodes)
	}
}
