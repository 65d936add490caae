package scale_test

import (
	"strings"
	"testing"

	"tidal/cmd/tidal/e2e/harness/rig"
	"tidal/cmd/tidal/e2e/tier"
)

func TestChangesWarnOnlyIfTheyMakeAZoneVital(t *testing.T) {
	tier.SkipBelow(t, tier.Smoke)
	t.Parallel()
	c := rig.NewCluster(t, rig.Options{Nodes: 5, Direct: true, Zones: []string{"east", "east", "east", "west", "far-off"}})
	c.StartAll(t)
	c.Admin(t, 0, "cluster balance off")
	for _, name := range []string{"moved", "spread", "grown"} {
		c.Admin(t, 0, "tables create "+name)
	}
	inEast := func(table string) (holder, other string) {
		holder = c.Table(t, 0, table).Replicas[0].Node
		for _, r := range c.Table(t, 0, table).Replicas {
			holder = min(holder, r.Node)
		}
		if holder == "n1" {
			return holder, "n2"
		}
		return holder, "n1"
	}
	holder, other := inEast("spread")
	for _, harmless := range []string{"tables move spread --from " + holder + " --to " + other, "tables replicas spread 3 --yes"} {
		if said := c.Admin(t, 0, harmless); strings.Contains(said, "warning") {
			t.Errorf("%s: %s", harmless, said)
		}
	}
	const warning = "warning: after this, the loss of zone east would stop "
	_, other = inEast("moved")
	c.Admin(t, 0, "tables move moved --from n4 --to "+other, warning+"table moved")
	c.Admin(t, 0, "tables replicas grown 5", warning+"table grown")
	c.Admin(t, 0, "tables remove grown --yes")
	c.Admin(t, 0, "node remove --yes n5 --no-wait", warning+"the cluster")
}
