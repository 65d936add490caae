package sim_test

import (
	"testing"

	"tidal/cmd/tidal/e2e/tier"
	"tidal/node/internal/placement/balance"
	"tidal/node/internal/sim"
)

// This test is TestGuaranteesHoldUnderRandomFaults with nodes that join, leave and die, under the real balancer.
func TestGuaranteesHoldWhileNodesJoinAndLeave(t *testing.T) {
	tier.SkipBelow(t, tier.Smoke)
	sum := runSeeds(t, tier.Seeds(t, 6, 20, 500), sim.Options{Reshape: true, Elastic: true})
	requireEachKindOfEvent(t, sum.Moves, sum.Removed)
}

// This test is TestInjectedDefectsAreDetected for the balancer and the metadata.
func TestElasticDefectsAreDetected(t *testing.T) {
	tier.SkipWithoutFaults(t)
	tier.SkipBelow(t, tier.Smoke)
	passed := map[uint64]bool{}
	for _, d := range []struct {
		name   string
		broken sim.Options
		seeds  []uint64
	}{
		{"moves planned on an old layout", sim.Options{StalePlans: true}, []uint64{2, 4, 7, 9, 10}},
		{"dead voter dropped", sim.Options{Balance: balance.DeadVoterDropped}, []uint64{2, 1, 3, 5, 6}},
		{"a leaver as target", sim.Options{Balance: balance.LeaverAsTarget}, []uint64{2, 1, 3, 4, 5}},
	} {
		d.broken.Reshape, d.broken.Elastic = true, true
		t.Run(d.name, func(t *testing.T) { requireDetected(t, d.broken, d.seeds, passed) })
	}
}
