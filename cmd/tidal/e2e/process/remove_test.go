package process_test

import (
	"net/http"
	"os"
	"slices"
	"strings"
	"testing"

	"tidal/node/api"
)

// This test grows a cluster to five nodes and removes two founders under writers that
// never retry. Then it kills the third: the two joined nodes serve rows and change the metadata.
func TestClusterOutlivesItsFounders(t *testing.T) {
	t.Parallel()
	c := newCluster(t, clusterOptions{nodes: 5, joiners: 2, direct: true, faults: quickBalancer})
	c.startAll(t)
	tables := c.defaultTables(t, 5)
	c.admin(t, 7, "node remove n1", "2 of 3 nodes would remain (n2, n3)", "t0 has 3")
	f := launch(t, c.targets(), fleetOptions{tables: tables, perTable: 1, rate: 5, absent: 2})
	c.joinEmpty(t, c.nodes[3:]...)
	c.awaitBalance(t, "3 replicas and a vote on each node", func(b *api.Balance) bool {
		return !slices.ContainsFunc(b.Nodes, func(n api.NodeLoad) bool { return n.Replicas != 3 || !n.Voter })
	})
	c.admin(t, 0, "tables replicas t0 5", "n1", "n2", "n3", "n4", "n5")
	c.admin(t, 7, "node remove n1 n2", "t0 has 5")
	c.admin(t, 0, "tables replicas t0 3")
	// The only endpoint is a node that leaves.
	if code, out := c.tidal(t, c.asAdminAt(c.nodes[:1], "node", "remove", "n1", "n2", "--timeout", scalePatience.String())...); code != 0 {
		t.Fatalf("node remove: exit %d\n%s", code, out)
	}
	c.nodes[0].exitsCleanly(t)
	c.nodes[1].exitsCleanly(t)
	c.admin(t, 0, "node remove n1 n2", "removed from the cluster")
	ends(t, c.nodes[0], 3, "node n1 was removed from cluster test")
	c.verifyReplicas(t, f, tables).refusedNothing(t)
	events := c.must(t, 2, http.MethodGet, "/cluster/events?follow=false", "", nil).String()
	for _, want := range []string{`"node-joined"`, `"node-leaving"`, `"node-removed"`, `"meta-voters"`, `"kind":"move"`} {
		if !strings.Contains(events, want) {
			t.Errorf("no event with %s:\n%s", want, events)
		}
	}

	c.nodes[2].kill()
	for _, name := range tables {
		c.admin(t, 0, "rows put "+name+" key value")
	}
	c.admin(t, 0, "cluster balance off", "balancer: off")
}

// This test starts with one node. Its tables grow to three replicas, survive the death of
// that node, and are repaired. Dead nodes are removed, and one of them returns.
func TestScaleRepairsAndRemovesDeadNodes(t *testing.T) {
	onDemand(t, "SCALE_CASES", "scalecases")
	c := newCluster(t, clusterOptions{nodes: 5, joiners: 4, direct: true, faults: quickBalancer})
	c.startAll(t)
	tables := c.defaultTables(t, 4)
	f := launch(t, c.targets(), fleetOptions{tables: tables, perTable: 1, rate: 10, absent: 4})
	c.joinEmpty(t, c.nodes[1:4]...)
	c.admin(t, 0, "cluster balance --wait --timeout 2m --repair-after 5s")
	c.admin(t, 7, "node remove n1 --dead", "is not dead")
	c.nodes[0].kill()
	c.awaitBalance(t, "all replicas and votes on the live nodes", func(b *api.Balance) bool {
		return !slices.ContainsFunc(b.Nodes, func(n api.NodeLoad) bool { return n.Voter != n.Live || n.Live != (n.Replicas == len(tables)) }) && b.Moving == 0
	})

	c.nodes[0].start(t, c.o.faults) // it returns with its old disk, as a learner
	eventually(t, scalePatience, func() error { return c.health(0) })
	c.admin(t, 0, "cluster balance --wait --timeout 2m --repair-after 1h")
	c.nodes[1].kill()
	c.awaitDown(t, c.nodes[1])
	c.admin(t, 7, "node remove n2", "--dead")
	c.admin(t, 0, "node remove n2 --dead --timeout 2m")
	c.admin(t, 0, "status", "3 of 3 nodes serve")
	c.admin(t, 0, "roll plan")

	refused := c.nodes[1].watchLog(t, "node n2 was removed from cluster test")
	c.nodes[1].start(t, c.o.faults)
	refused()
	c.nodes[1].kill()
	c.joinEmpty(t, c.nodes[1])
	c.admin(t, 0, "cluster balance --wait --timeout 2m")
	c.verifyReplicas(t, f, tables)
}

// This test cancels a removal that is blocked because the only other free node drains.
func TestScaleCancelsBlockedRemoval(t *testing.T) {
	onDemand(t, "SCALE_CASES", "scalecases")
	c := newCluster(t, clusterOptions{nodes: 4, joiners: 1, direct: true})
	c.startAll(t)
	tables := c.defaultTables(t, 2)
	f := launch(t, c.targets(), fleetOptions{tables: tables, perTable: 1, rate: 10, absent: 1})
	c.joinEmpty(t, c.nodes[3])
	c.admin(t, 0, "node drain n4 --wait")
	c.awaitBalance(t, "n4 draining", func(b *api.Balance) bool { return strings.Contains(b.Paused, "n4 is draining") })
	c.admin(t, 0, "node remove n1 --no-wait")
	c.admin(t, 0, "cluster balance", "live, leaving", "table t0 needs 3 nodes, and 2 can hold it; n1 is leaving; n4 is draining")
	eventually(t, scalePatience, func() error { return f.outOfRotation(0) })
	c.admin(t, 0, "status", "blocked: table t0")
	c.admin(t, 0, "top --once", "it is leaving the cluster", "node n1 has 2 replicas left")
	c.admin(t, 0, "node remove n1 --cancel")
	eventually(t, scalePatience, func() error { return f.inRotation(0) })
	c.verifyReplicas(t, f, tables).refusedNothing(t)
}

// This test takes a cluster of release 0.1.0, whose binary SCALE_OLD names, to this
// release, back, and forward again, node by node under writers. It scales only once it is finalized.
func TestScaleNeedsFinalizedUpgrade(t *testing.T) {
	onDemand(t, "SCALE_OLD", "scalecases")
	old := os.Getenv("SCALE_OLD")
	c := newCluster(t, clusterOptions{nodes: 4, joiners: 1, direct: true, faults: quickBalancer})
	for _, n := range c.nodes {
		n.program = old
	}
	c.startAll(t)
	tables := c.defaultTables(t, 8)
	c.joinEmpty(t, c.nodes[3])
	f := launch(t, c.targets(), fleetOptions{tables: tables, perTable: 1, rate: 10})
	switchTo := func(program string, nodes ...int) {
		for _, i := range nodes {
			n := c.nodes[i]
			if err := n.stop(scalePatience); err != nil {
				t.Fatal(err)
			}
			n.program = program
			n.start(t, c.o.faults)
			eventually(t, scalePatience, func() error { return f.inRotation(i) })
		}
	}
	switchTo("", 0, 1)
	c.admin(t, 7, "cluster finalize --yes", "node n3 speaks level 1")
	c.admin(t, 0, "tables move t0 --from n1 --to n4")
	switchTo("", 2, 3)
	for _, line := range []string{"node remove n4", "tables replicas t0 1", "cluster balance off"} {
		c.admin(t, 7, line, "needs feature level 2", "tidal cluster finalize")
	}
	c.admin(t, 0, "cluster balance plan", "paused: the cluster is at feature level 1", "uneven load")
	c.admin(t, 0, "tables move t1 --from n2 --to n4")
	switchTo(old, 0, 1, 2, 3)
	c.admin(t, 0, "tables move t1 --from n4 --to n2")
	switchTo("", 0, 1, 2, 3)
	c.admin(t, 0, "cluster finalize --yes", "has feature level 4")
	c.admin(t, 0, "cluster balance --wait --timeout 2m")
	c.admin(t, 0, "node remove n1 --timeout 2m")
	c.nodes[0].exitsCleanly(t)
	c.verifyReplicas(t, f, tables).refusedNothing(t)

	c.nodes[1].kill()
	c.nodes[1].program = old
	ends(t, c.nodes[1], 3, "the data is of format 2")
}

// This test starts a node after every member that it knows was removed.
func TestScaleLetsNodeReturnAfterAllItsPeersLeft(t *testing.T) {
	onDemand(t, "SCALE_CASES", "scalecases")
	c := newCluster(t, clusterOptions{nodes: 3, joiners: 2, direct: true})
	c.startAll(t)
	c.createTables(t, 1)
	c.admin(t, 0, "rows put t0 key kept")
	c.joinEmpty(t, c.nodes[1])
	if err := c.nodes[1].stop(scalePatience); err != nil {
		t.Fatal(err)
	}
	c.joinEmpty(t, c.nodes[2])
	c.admin(t, 0, "node remove n1 --timeout 2m")
	c.nodes[0].exitsCleanly(t)
	c.nodes[1].start(t, c.o.faults)
	eventually(t, movedPatience, func() error { return c.health(1) })
	if a := c.must(t, 1, http.MethodGet, "/v1/tables/t0/rows/key", "", nil); string(a.body) != "kept" {
		t.Errorf("the row at n2: %s", a)
	}
}

// This test replaces the disk of a node whose replica is leaving and still a voter. The
// new disk must not open an empty replica under that id.
func TestScaleNeverReopensLostReplica(t *testing.T) {
	onDemand(t, "SCALE_CASES", "scalecases")
	c := newCluster(t, clusterOptions{nodes: 4, joiners: 1, direct: true})
	c.startAll(t)
	c.createTables(t, 1)
	c.admin(t, 0, "rows put t0 key kept")
	c.joinEmpty(t, c.nodes[3])
	c.nodes[3].kill() // its lease outlasts the next request, whose move then stalls
	if a := c.must(t, 0, http.MethodPost, "/v1/tables/t0/replicas", `{"from":"n3","to":"n4"}`, nil); a.status/100 != 2 {
		t.Fatal(a)
	}
	c.nodes[2].kill()
	c.awaitDown(t, c.nodes[2])
	c.admin(t, 0, "node replace n3 --yes")
	c.joinEmpty(t, c.nodes[2])
	if held := c.local(t, 2).Held; held != 0 {
		t.Errorf("the new disk of n3 holds %d replicas", held)
	}
	c.nodes[3].start(t, c.o.faults)
	c.awaitBalance(t, "the end of the move", func(b *api.Balance) bool { return b.Moving == 0 })
	c.admin(t, 0, "tables check t0", "n4")
}
