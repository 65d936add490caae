package scale_test

import (
	"fmt"
	"net/http"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"tidal/cmd/tidal/e2e/harness/rig"
	"tidal/cmd/tidal/e2e/tier"
	"tidal/node/api"
)

// This test grows a cluster to five nodes and removes two founders under writers that
// never retry. Then it kills the third: the two joined nodes serve rows and change the metadata.
func TestClusterOutlivesItsFounders(t *testing.T) {
	tier.SkipBelow(t, tier.Smoke)
	t.Parallel()
	c := rig.NewCluster(t, rig.Options{Nodes: 5, Joiners: 2, Direct: true, Faults: rig.QuickBalancer})
	c.StartAll(t)
	tables := c.DefaultTables(t, 5)
	c.Admin(t, 7, "node remove --yes n1", "2 of 3 nodes would remain (n2, n3)", "t0 has 3")
	f := rig.Launch(t, c.Targets(), rig.FleetOptions{Tables: tables, PerTable: 1, Rate: 5, Absent: 2})
	c.JoinEmpty(t, c.Nodes[3:]...)
	c.AwaitBalance(t, "3 replicas and a vote on each node", func(b *api.Balance) bool {
		return !slices.ContainsFunc(b.Nodes, func(n api.NodeLoad) bool { return n.Replicas != 3 || !n.Voter })
	})
	c.Admin(t, 0, "tables replicas t0 5", "n1", "n2", "n3", "n4", "n5")
	c.Admin(t, 7, "node remove --yes n1 n2", "t0 has 5")
	c.Admin(t, 0, "tables replicas t0 3 --yes")
	// The only endpoint is a node that leaves.
	if code, out := c.Tidal(t, c.AsAdminAt(c.Nodes[:1], "node", "remove", "--yes", "n1", "n2", "--timeout", rig.ScalePatience.String())...); code != 0 {
		t.Fatalf("node remove: exit %d\n%s", code, out)
	}
	c.Nodes[0].ExitsCleanly(t)
	c.Nodes[1].ExitsCleanly(t)
	c.Admin(t, 0, "node remove --yes n1 n2", "removed from the cluster")
	rig.Ends(t, c.Nodes[0], 3, "node n1 was removed from cluster test")
	c.VerifyReplicas(t, f, tables).RefusedNothing(t)
	events := c.Must(t, 2, http.MethodGet, "/cluster/events?follow=false", "", nil).String()
	for _, want := range []string{`"node-joined"`, `"node-leaving"`, `"node-removed"`, `"meta-voters"`, `"kind":"move"`} {
		if !strings.Contains(events, want) {
			t.Errorf("no event with %s:\n%s", want, events)
		}
	}

	c.Nodes[2].Kill()
	for _, name := range tables {
		c.Admin(t, 0, "rows put "+name+" key value")
	}
	c.Admin(t, 0, "cluster balance off", "balancer: off")
}

// This test starts with one node. Its tables grow to three replicas, survive the death of
// that node, and are repaired. Dead nodes are removed, and one of them returns.
func TestScaleRepairsAndRemovesDeadNodes(t *testing.T) {
	tier.SkipBelow(t, tier.Smoke)
	t.Parallel()
	c := rig.NewCluster(t, rig.Options{Nodes: 5, Joiners: 4, Direct: true, Faults: rig.QuickBalancer})
	c.StartAll(t)
	tables := c.DefaultTables(t, 4)
	f := rig.Launch(t, c.Targets(), rig.FleetOptions{Tables: tables, PerTable: 1, Rate: 10, Absent: 4})
	c.JoinEmpty(t, c.Nodes[1:4]...)
	c.Admin(t, 0, "cluster balance --wait --timeout 2m --repair-after 5s")
	c.Admin(t, 7, "node remove --yes n1 --dead", "is not dead")
	c.Nodes[0].Kill()
	c.AwaitBalance(t, "all replicas and votes on the live nodes", func(b *api.Balance) bool {
		return !slices.ContainsFunc(b.Nodes, func(n api.NodeLoad) bool { return n.Voter != n.Live || n.Live != (n.Replicas == len(tables)) }) && b.Moving == 0
	})

	c.Nodes[0].Start(t, c.Options.Faults) // it returns with its old disk, as a learner
	rig.Eventually(t, rig.ScalePatience, func() error { return c.Health(0) })
	c.Admin(t, 0, "cluster balance --wait --timeout 2m --repair-after 1h")
	c.Nodes[1].Kill()
	c.AwaitDown(t, c.Nodes[1])
	c.Admin(t, 7, "node remove --yes n2", "--dead")
	c.Admin(t, 0, "node remove --yes n2 --dead --timeout 2m")
	c.Admin(t, 0, "status", "3 of 3 nodes serve")
	c.Admin(t, 0, "roll --dry-run")

	refusedForItsKey := watchLog(t, c.Nodes[1], "the peer refuses this node's certificate")
	c.Nodes[1].Start(t, c.Options.Faults)
	refusedForItsKey()
	c.Nodes[1].Kill()
	if err := c.Rekey(t.Context(), c.Nodes[1]); err != nil {
		t.Fatal(err)
	}

	refused := watchLog(t, c.Nodes[1], "node n2 was removed from cluster test")
	c.Nodes[1].Start(t, c.Options.Faults)
	refused()
	c.Nodes[1].Kill()
	c.JoinEmpty(t, c.Nodes[1])
	c.Admin(t, 0, "cluster balance --wait --timeout 2m")
	c.VerifyReplicas(t, f, tables)
}

// This test cancels a removal that is blocked because the only other free node drains. Such a removal cannot begin, so
// the drain comes while the first of two large tables moves.
func TestScaleCancelsBlockedRemoval(t *testing.T) {
	tier.SkipBelow(t, tier.Release)
	t.Parallel()
	c := rig.NewCluster(t, rig.Options{Nodes: 4, Joiners: 1, Direct: true, Faults: fmt.Sprint("snapshot-rate=", 2<<20)})
	c.StartAll(t)
	c.Admin(t, 0, "cluster balance off")
	tables := c.DefaultTables(t, 2)
	c.Preload(t, tables, 60)
	c.AwaitBalance(t, "the tables' sizes", func(b *api.Balance) bool { return b.Nodes[0].Bytes > 40<<20 })
	f := rig.Launch(t, c.Targets(), rig.FleetOptions{Tables: tables, PerTable: 1, Rate: 10, Absent: 1})
	c.JoinEmpty(t, c.Nodes[3])
	c.Admin(t, 0, "node remove --yes n1 --no-wait")
	c.AwaitBalance(t, "the first move", func(b *api.Balance) bool { return b.Moving > 0 })
	c.Admin(t, 0, "node drain n4 --wait --allow-unavailable")
	c.AwaitBalance(t, "a blocked move", func(b *api.Balance) bool { return b.Moving == 0 && len(b.Blocked) > 0 })
	c.Admin(t, 0, "cluster balance", "live, leaving", "needs 3 nodes, and 2 can hold it; n1 is leaving; n4 is draining")
	rig.Eventually(t, rig.ScalePatience, func() error { return f.OutOfRotation(0) })
	c.Admin(t, 0, "status", "blocked: table t")
	c.Admin(t, 0, "top --once", "it is leaving the cluster", "node n1 has 1 replica left")
	c.Admin(t, 0, "node remove n1 --cancel")
	c.Admin(t, 7, "node remove --yes n1 --no-wait", "n4 is draining")
	rig.Eventually(t, rig.ScalePatience, func() error { return f.InRotation(0) })
	c.VerifyReplicas(t, f, tables).RefusedNothing(t)
}

// This test takes a cluster at feature level 1 to a
// binary with all levels, back, and forward again, node by node under writers. It scales only once it is finalized.
func TestScaleNeedsFinalizedUpgrade(t *testing.T) {
	tier.SkipBelow(t, tier.Smoke)
	t.Parallel()
	old := filepath.Join(t.TempDir(), "tidal")
	rig.MarkedBinary(t, old, rig.MarkedVersion, "1-1")
	c := rig.NewCluster(t, rig.Options{Nodes: 4, Joiners: 1, Direct: true, Faults: rig.QuickBalancer})
	for _, n := range c.Nodes {
		n.Program = old
	}
	c.StartAll(t)
	tables := c.DefaultTables(t, 8)
	c.JoinEmpty(t, c.Nodes[3])
	f := rig.Launch(t, c.Targets(), rig.FleetOptions{Tables: tables, PerTable: 1, Rate: 10})
	switchTo := func(program string, nodes ...int) {
		for _, i := range nodes {
			n := c.Nodes[i]
			if err := n.Stop(rig.ScalePatience); err != nil {
				t.Fatal(err)
			}
			n.Program = program
			n.Start(t, c.Options.Faults)
			rig.Eventually(t, rig.ScalePatience, func() error { return f.InRotation(i) })
		}
	}
	switchTo("", 0, 1)
	c.Admin(t, 7, "cluster finalize --yes", "node n3 supports level 1")
	c.Admin(t, 0, "tables move t0 --from n1 --to n4")
	switchTo("", 2, 3)
	for _, line := range []string{"node remove --yes n4", "tables replicas t0 1 --yes", "cluster balance off"} {
		c.Admin(t, 7, line, "needs feature level 2", "tidal cluster finalize")
	}
	c.Admin(t, 0, "cluster balance --dry-run", "paused: the cluster is at feature level 1", "uneven load")
	c.Admin(t, 0, "tables move t1 --from n2 --to n4")
	switchTo(old, 0, 1, 2, 3)
	c.Admin(t, 0, "tables move t1 --from n4 --to n2")
	switchTo("", 0, 1, 2, 3)
	c.Admin(t, 0, "cluster finalize --yes", "has feature level 5")
	c.Admin(t, 0, "cluster balance --wait --timeout 2m")
	c.Admin(t, 0, "node remove --yes n1 --timeout 2m")
	c.Nodes[0].ExitsCleanly(t)
	c.VerifyReplicas(t, f, tables).RefusedNothing(t)

	c.Nodes[1].Kill()
	c.Nodes[1].Program = old
	rig.Ends(t, c.Nodes[1], 3, "the cluster is at level 5")
}

// This test starts a node after every member that it knows was removed.
func TestScaleLetsNodeReturnAfterAllItsPeersLeft(t *testing.T) {
	tier.SkipBelow(t, tier.Release)
	t.Parallel()
	c := rig.NewCluster(t, rig.Options{Nodes: 3, Joiners: 2, Direct: true})
	c.StartAll(t)
	c.CreateTables(t, 1)
	c.Admin(t, 0, "rows put t0 key kept")
	c.JoinEmpty(t, c.Nodes[1])
	if err := c.Nodes[1].Stop(rig.ScalePatience); err != nil {
		t.Fatal(err)
	}
	c.JoinEmpty(t, c.Nodes[2])
	c.Admin(t, 0, "node remove --yes n1 --timeout 2m")
	c.Nodes[0].ExitsCleanly(t)
	c.Nodes[1].Start(t, c.Options.Faults)
	rig.Eventually(t, movedPatience, func() error { return c.Health(1) })
	if a := c.Must(t, 1, http.MethodGet, "/v1/tables/t0/rows/key", "", nil); string(a.Body) != "kept" {
		t.Errorf("the row at n2: %s", a)
	}
}

// This test replaces the disk of a node whose replica is leaving and still a voter. The
// new disk must not open an empty replica under that id.
func TestScaleNeverReopensLostReplica(t *testing.T) {
	tier.SkipBelow(t, tier.Release)
	t.Parallel()
	c := rig.NewCluster(t, rig.Options{Nodes: 4, Joiners: 1, Direct: true})
	c.StartAll(t)
	c.CreateTables(t, 1)
	c.Admin(t, 0, "rows put t0 key kept")
	c.JoinEmpty(t, c.Nodes[3])
	c.Nodes[3].Kill() // its lease outlasts the next request, whose move then stalls
	if a := c.Must(t, 0, http.MethodPost, "/v1/tables/t0/replicas", `{"from":"n3","to":"n4"}`, nil); a.Status/100 != 2 {
		t.Fatal(a)
	}
	c.Nodes[2].Kill()
	c.AwaitDown(t, c.Nodes[2])
	c.Admin(t, 0, "node replace n3 --yes")
	c.JoinEmpty(t, c.Nodes[2])
	if held := c.Local(t, 2).Held; held != 0 {
		t.Errorf("the new disk of n3 holds %d replicas", held)
	}
	c.Nodes[3].Start(t, c.Options.Faults)
	c.AwaitBalance(t, "the end of the move", func(b *api.Balance) bool { return b.Moving == 0 })
	c.Admin(t, 0, "tables check t0", "n4")
}
