package process_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"tidal/node/api"
)

// awaitOwnersAmong waits until every table is at its place, and that is one of some nodes.
func (c *cluster) awaitOwnersAmong(t *testing.T, nodes ...string) {
	t.Helper()
	eventually(t, scalePatience, func() error {
		var status api.Status
		if err := c.getAny("/cluster/status", &status); err != nil {
			return err
		}
		for _, table := range status.Tables {
			if table.Owner != table.Place || !slices.Contains(nodes, table.Owner) {
				return fmt.Errorf("table %s is at %q and its place is %q, want one of %v", table.Name, table.Owner, table.Place, nodes)
			}
		}
		return nil
	})
}

func TestFarNodesOwnTablesOnlyWhenTheyMust(t *testing.T) {
	onDemand(t, "TIDAL_ZONES", "zones")
	c := newCluster(t, clusterOptions{nodes: 5, joiners: 2, zones: []string{"east", "west", farZone, "east", farZone}, faults: quickBalancer})
	c.startAll(t)
	tables := c.defaultTables(t, 6)
	writers := fleetOptions{tables: tables, perTable: 2, rate: 10, absent: 2}
	f := launch(t, c.targets(), writers)
	c.admin(t, 7, "cluster prefer --zone East", "no node is in zone East", "east, far, west")
	c.admin(t, 0, "cluster prefer --zone east --zone west", "east,west")
	c.awaitOwnersAmong(t, "n1")

	c.admin(t, 0, "roll --yes --settle 1s", "is done: 0 of")
	c.awaitOwnersAmong(t, "n1")

	c.admin(t, 0, "cluster prefer --zone west")
	c.awaitOwnersAmong(t, "n2")
	c.admin(t, 0, "node drain n2")
	c.awaitOwnersAmong(t, "n1", "n3")
	if _, out := c.tidal(t, c.asAdminAt(c.runningNodes(), "status")...); !strings.Contains(out, "owned outside their preferred zones") {
		t.Errorf("the status has no warning:\n%s", out)
	}
	c.admin(t, 0, "tables prefer t1", "owned outside their preferred zones", "its replica in zone west serves")
	c.admin(t, 0, "node undrain n2")
	c.admin(t, 0, "cluster prefer --zone east,west")
	c.awaitOwnersAmong(t, "n1")

	c.joinEmpty(t, c.nodes[3:]...)
	c.admin(t, 0, "cluster balance --wait")
	c.awaitOwnersAmong(t, "n1", "n4")
	c.admin(t, 0, "tables prefer t0 --zone west", "west")
	eventually(t, time.Minute, func() error {
		if owner := c.table(t, 0, "t0").Owner; owner != "n2" {
			return fmt.Errorf("table t0 is at %q", owner)
		}
		return nil
	})
	c.admin(t, 0, "tables prefer t0 --none", "east,west")
	c.awaitOwnersAmong(t, "n1", "n4")
	c.verifyReplicas(t, f, tables).refusedNothing(t)

	c.nodes[0].kill()
	c.awaitOwnersAmong(t, "n2", "n4")
	c.nodes[0].start(t, c.o.faults)
	c.awaitOwnersAmong(t, "n1", "n4")
}
