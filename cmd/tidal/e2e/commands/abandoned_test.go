//go:build unix

package commands_test

import (
	"testing"

	"tidal/cmd/tidal/e2e/harness/rig"
	"tidal/cmd/tidal/e2e/tier"
)

func TestCancelledRestartAndExpiredDrainAreReported(t *testing.T) {
	tier.SkipBelow(t, tier.Release)
	t.Parallel()
	c := rig.NewCluster(t, rig.Options{Nodes: 3, Direct: true})
	c.StartAll(t)
	if err := c.Nodes[2].Stop(rig.Patience); err != nil {
		t.Fatal(err)
	}
	c.Admin(t, 0, "node drain n1 --ttl 1s --allow-unavailable")
	c.Admin(t, 6, "node restart n2", "a quorum needs node n2", "has cancelled its restart")
	c.Admin(t, 10, "events", "node n2: the restart was given up", "voters that it needs", "node n1: the drain was given up")
}
