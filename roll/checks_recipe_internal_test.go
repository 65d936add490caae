package roll

import (
	"testing"
	"time"
)

// Node c is down, and the other two have lost their leader.
func TestOnlyANodeThatNeededARepairInThePlanStopsWithoutAQuorum(t *testing.T) {
	withoutLeader := []string{"it has no leader"}
	v := &View{Kind: KindGeneric, Profile: "etcd", Quorum: 2, At: time.Now(), Nodes: []Node{
		{ID: "a", Incarnation: "1", Wrong: withoutLeader},
		{ID: "b", Incarnation: "2", Wrong: withoutLeader},
		{ID: "c", Silent: "no answer"},
	}}

	for _, servedInPlan := range []bool{false, true} {
		p := &Plan{Nodes: []Planned{{Node: "a", Ready: true}, {Node: "b", Ready: servedInPlan}}}
		if blocked := Blocked(Checks(v, p.question([]string{"b"}))); (len(blocked) > 0) != servedInPlan {
			t.Errorf("b served in the plan: %t; these checks block: %+v", servedInPlan, blocked)
		}
	}
}
