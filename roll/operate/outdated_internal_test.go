package operate

import (
	"testing"

	"tidal/node/kit/fault"
	"tidal/roll/plans"
	"tidal/roll/reports"
)

func TestNodeOfUnknownStateFailsARollThatAppliesAChange(t *testing.T) {
	plan := &plans.Plan{Options: plans.Options{If: plans.ConditionOutdated}, Nodes: []plans.Planned{{Node: "a", Set: 1}}}

	if err := checkNoneOutdated(plan, &reports.Report{}); err != nil {
		t.Errorf("with all nodes up to date: %v", err)
	}
	if err := checkNoneOutdated(plan, &reports.Report{Outdated: []reports.OutdatedNode{{Node: "a", Unknown: "no answer"}}}); err == nil {
		t.Error("the roll succeeds although node a has not answered")
	}
}

func TestPatchFailsUnlessItIsKnownToBeInEffectForOtherServices(t *testing.T) {
	for _, outcome := range []reports.Outcome{{OtherServices: []string{"pgbouncer.service"}}, {OtherServicesUnknown: "sudo refuses"}} {
		err := checkPatchIsComplete(&reports.Report{Outcomes: []reports.Outcome{outcome}})
		if fault.CodeOf(err) != fault.Degraded {
			t.Errorf("with %+v, the roll ends with %v", outcome, err)
		}
	}
}
