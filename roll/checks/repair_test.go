package checks_test

import (
	"testing"
	"time"

	"tidal/roll/checks"
	"tidal/roll/clusterview"
	"tidal/roll/plans"
)

// Node c is down, and the other two have lost their leader.
func TestOnlyANodeThatNeededARepairInThePlanStopsWithoutAQuorum(t *testing.T) {
	withoutLeader := []string{"it has no leader"}
	v := &clusterview.View{Kind: clusterview.KindGeneric, Profile: "etcd", Quorum: 2, At: time.Now(), Nodes: []clusterview.Node{
		{ID: "a", Incarnation: "1", Wrong: withoutLeader},
		{ID: "b", Incarnation: "2", Wrong: withoutLeader},
		{ID: "c", Silent: "no answer"},
	}}

	for _, servedInPlan := range []bool{false, true} {
		p := &plans.Plan{Nodes: []plans.Planned{{Node: "a", Ready: true}, {Node: "b", Ready: servedInPlan}}}
		if blocked := checks.Blocked(checks.BeforeStop(v, p.Question([]string{"b"}))); (len(blocked) > 0) != servedInPlan {
			t.Errorf("b served in the plan: %t; these checks block: %+v", servedInPlan, blocked)
		}
	}
}
