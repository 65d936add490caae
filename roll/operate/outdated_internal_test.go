package operate

import (
	"testing"

	"tidal/node/kit/fault"
	"tidal/roll"
)

func TestNodeOfUnknownStateFailsARollThatAppliesAChange(t *testing.T) {
	plan := &roll.Plan{Options: roll.Options{If: roll.ConditionOutdated}, Nodes: []roll.Planned{{Node: "a", Set: 1}}}

	if err := checkNoneOutdated(plan, &roll.Report{}); err != nil {
		t.Errorf("with all nodes up to date: %v", err)
	}
	if err := checkNoneOutdated(plan, &roll.Report{Outdated: []roll.OutdatedNode{{Node: "a", Unknown: "no answer"}}}); err == nil {
		t.Error("the roll succeeds although node a has not answered")
	}
}

func TestPatchFailsUnlessItIsKnownToBeInEffectForOtherServices(t *testing.T) {
	for _, outcome := range []roll.Outcome{{OtherServices: []string{"pgbouncer.service"}}, {OtherServicesUnknown: "sudo refuses"}} {
		err := checkPatchIsComplete(&roll.Report{Outcomes: []roll.Outcome{outcome}})
		if fault.CodeOf(err) != fault.Degraded {
			t.Errorf("with %+v, the roll ends with %v", outcome, err)
		}
	}
}
