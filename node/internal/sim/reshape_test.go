package sim_test

import (
	"testing"

	"tidal/cmd/tidal/e2e/tier"
	"tidal/node/internal/raft/rafthost"
	"tidal/node/internal/sim"
)

func TestGuaranteesHoldWhileReplicasMove(t *testing.T) {
	tier.SkipBelow(t, tier.Smoke)
	sum := runSeeds(t, tier.Seeds(t, 16, 30, 500), sim.Options{Reshape: true})
	requireEachKindOfEvent(t, sum.Moves, sum.Snapshots, sum.Torn)
}

// This test is TestInjectedDefectsAreDetected with replicas that come and go.
func TestReshapingDefectsAreDetected(t *testing.T) {
	tier.SkipWithoutFaults(t)
	passed := map[uint64]bool{}
	for _, d := range []struct {
		name   string
		broken sim.Options
		seeds  []uint64
	}{
		{"configuration not with rows", sim.Options{Defect: rafthost.ConfNotWithRows}, []uint64{13, 1, 2, 3, 4}},
		{"replica dropped on the leader's word", sim.Options{Defect: rafthost.LeadersWord}, []uint64{13, 7, 11, 14, 15}},
		{"joint configuration left by raft alone", sim.Options{Defect: rafthost.JointLeftByRaft}, []uint64{12, 2, 23, 24, 30}},
		{"count changed in steps", sim.Options{Stepwise: true}, []uint64{13, 1, 2, 3}},
	} {
		d.broken.Reshape = true
		t.Run(d.name, func(t *testing.T) { requireDetected(t, d.broken, d.seeds, passed) })
	}
}
