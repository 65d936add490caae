package backup_test

import (
	"testing"

	"tidal/cmd/tidal/e2e/harness/rig"
	"tidal/cmd/tidal/e2e/tier"
)

// A recovery forms a new cluster, and a new cluster is closed to clients without grants.
func TestRecoveredClusterKeepsItsDefaultOfAccess(t *testing.T) {
	tier.SkipBelow(t, tier.Smoke)
	t.Parallel()
	for setting, rights := range map[string]string{"none": "reaches no table", "all": "role on every table"} {
		t.Run(setting, func(t *testing.T) {
			t.Parallel()
			c := rig.NewCluster(t, rig.Options{Nodes: 1, Direct: true})
			c.StartAll(t)
			c.Admin(t, 0, "access default --yes "+setting)

			c.Nodes[0].Kill()
			c.Exits(t, 0, []string{"cluster", "recover", "--data", c.Data(c.Nodes[0].ID), "--yes"})
			c.StartAll(t)
			c.Admin(t, 0, "access default", rights)
		})
	}
}
