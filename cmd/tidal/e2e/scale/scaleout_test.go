package scale_test

import (
	"slices"
	"testing"
	"time"

	"tidal/cmd/tidal/e2e/harness/rig"
	"tidal/cmd/tidal/e2e/tier"
	"tidal/node/api"
	"tidal/node/client"
)

const (
	growingGoal = 5 * time.Minute // until the joiners are level

	// slowGoal is the longest time above twice the usual p99 that is less than a minute.
	slowGoal = time.Minute - p99Window
)

// scaleOut is a change from three nodes to five and back.
type scaleOut struct {
	tableCount int
	// growing is the operator's command after the nodes n4 and n5 have started.
	growing string
}

func TestScaleOutToFiveNodesAndBackIsQuickAndHardlyFelt(t *testing.T) {
	scaleOut{
		tableCount: 10,
		growing:    "cluster balance --wait",
	}.run(t)
}

// The balancer has no reason to move a single table, so the operator does.
func TestScaleOutOfOneTableIsQuickAndHardlyFelt(t *testing.T) {
	scaleOut{
		tableCount: 1,
		growing:    "tables move t0 --from n3 --to n4",
	}.run(t)
}

// run has 1,000,000 rows of 6 KB at the soak tier. It takes only an operator's steps, and the balancer has its default
// timers.
func (s scaleOut) run(t *testing.T) {
	t.Helper()
	tier.SkipBelow(t, tier.Release)
	megabytes := tier.Pick(t, 300, 300, 6144)
	c := rig.NewCluster(t, rig.Options{Nodes: 5, Joiners: 2, Direct: true})
	c.StartAll(t)
	joiners := c.Nodes[3:]

	tables := c.DefaultTables(t, s.tableCount)
	c.Preload(t, tables, megabytes)
	clients := &steadyClients{c: c, tables: tables, rows: megabytes * 1e6 / rig.PreloadedBytes}
	stop := clients.start(t)
	defer stop()

	// The target's baseline is the cluster before the change.
	usual := clients.settle()
	tier.Figuref(t, "with %d MB, the usual p99 of three nodes is %v", megabytes, usual)

	growing := clients.measure(t, "growing", usual, func() {
		c.JoinEmpty(t, joiners...)
		c.Admin(t, 0, s.growing)
	})
	expectEvenReplicas(t, c, len(c.Nodes), s.tableCount)

	// The five nodes share the machine's processors. These windows are slow without any copy.
	clients.measure(t, "five nodes at rest", usual, func() { rig.Pause(2 * usualFor) })

	shrinking := clients.measure(t, "shrinking", usual, func() { c.Admin(t, 0, "node remove --yes n4 n5") })
	for _, joiner := range joiners {
		joiner.ExitsCleanly(t)
	}
	stop()
	expectEvenReplicas(t, c, len(c.Founders()), s.tableCount)

	tier.Goal(t, "growing", growing.took, growingGoal)
	tier.Goal(t, "growing above twice the usual p99 of three nodes", clients.timeAbove(2*usual, growing.began, growing.took), slowGoal)
	tier.Goal(t, "shrinking above twice the usual p99 of three nodes", clients.timeAbove(2*usual, shrinking.began, shrinking.took), slowGoal)

	clients.expectAnswersOfAllNodes(t)
	clients.expectWrites(t)
	expectRowCount(t, c, tables, clients.rows+clients.writeCount())
	for _, table := range tables {
		c.Admin(t, 0, "tables check "+table)
	}
}

// The nodes have just started, so the balancer would pause for another 30 s.
func TestWaitingForTheBalanceEndsTheSettlingTime(t *testing.T) {
	tier.SkipBelow(t, tier.Smoke)
	c := rig.NewCluster(t, rig.Options{Nodes: 4, Joiners: 1, Direct: true})
	c.StartAll(t)
	c.DefaultTables(t, 4)
	c.JoinEmpty(t, c.Nodes[3])

	c.Admin(t, 0, "cluster balance --wait --timeout 25s")

	expectEvenReplicas(t, c, len(c.Nodes), 4)
}

// phase is a span of a scale-out.
type phase struct {
	began time.Time
	took  time.Duration
}

// measure does some work, and prints what the clients have felt meanwhile.
func (s *steadyClients) measure(t *testing.T, name string, usual time.Duration, work func()) phase {
	t.Helper()

	began := time.Now()
	work()
	took := time.Since(began)

	tier.Figuref(t, "%s: %v with a p99 of %v, and %v above twice the usual p99",
		name, took.Round(time.Second), s.p99(began, took), s.timeAbove(2*usual, began, took))
	t.Logf("%s: the p99 of each window is %v", name, s.p99s(began, took))

	return phase{began, took}
}

// expectEvenReplicas asks only once, because the operator's command has claimed that all moves are over.
func expectEvenReplicas(t *testing.T, c *rig.Cluster, nodeCount, tableCount int) {
	t.Helper()
	var balance api.Balance
	if err := c.GetAny("/v1/cluster/balance", &balance); err != nil {
		t.Fatal(err)
	}

	share := api.DefaultReplicas * tableCount / nodeCount
	isFarFromShare := func(node api.NodeLoad) bool { return node.Replicas < share-1 || node.Replicas > share+1 }
	if len(balance.Nodes) != nodeCount || balance.Moving+balance.Planned > 0 || slices.ContainsFunc(balance.Nodes, isFarFromShare) {
		t.Fatalf("want %d nodes at rest, with about %d replicas each: %+v", nodeCount, share, balance)
	}
}

func expectRowCount(t *testing.T, c *rig.Cluster, tables []string, want int) {
	t.Helper()
	cl := c.ClientOf(t, c.Founders()...)

	count := 0
	for _, table := range tables {
		count += len(rig.ScanTable(t, cl, table, client.ScanOptions{KeysOnly: true}))
	}
	if count != want {
		t.Errorf("the tables have %d rows, want %d", count, want)
	}
}
