package process_test

import (
	"context"
	"crypto/rand"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"tidal/node/api"
)

// cancelledFlush ends release 0.1.0 if a snapshot arrives during a flush. docs/operate/upgrade.md tells operators to start it again.
const cancelledFlush = "compaction cancelled by a concurrent operation"

// This test upgrades a cluster of each release whose binary UPGRADE_FROM lists, and rolls it back. A node
// that was rolled back receives replicas from this release and from its own, while large rows keep it flushing.
func TestUpgradeFromReleaseAndRollbackKeepData(t *testing.T) {
	onDemand(t, "UPGRADE_FROM", "upgrade")
	for old := range strings.FieldsSeq(os.Getenv("UPGRADE_FROM")) {
		t.Run(filepath.Base(old), func(t *testing.T) { rollbackRun(t, old) })
	}
}

func rollbackRun(t *testing.T, old string) {
	t.Helper()
	c := newCluster(t, clusterOptions{nodes: 4, joiners: 1, direct: true})
	content, err := os.ReadFile(old)
	if err != nil {
		t.Fatal(err)
	}
	for _, n := range c.nodes {
		n.program = filepath.Join(t.TempDir(), "tidal")
		if err = os.WriteFile(n.program, content, 0o755); err != nil {
			t.Fatal(err)
		}
	}
	c.startAll(t)
	released := c.local(t, 0).Version
	if released != "0.1.0" { // which has no balancer
		c.admin(t, 0, "cluster balance off")
	}
	tables := c.defaultTables(t, 4)
	c.preload(t, tables, 16)
	c.joinEmpty(t, c.nodes[3])
	f := launch(t, c.targets(), fleetOptions{tables: tables, perTable: 1, rate: 10})
	roll := func(version string, nodes []int, args ...string) {
		t.Helper()
		if out := c.roll(t, append(args, "--yes", "--settle", "0s", "--max-refusals", "1000")...); out.code != 0 {
			t.Fatalf("roll %v: exit %d\n%s", args, out.code, out)
		}
		for _, i := range nodes {
			if got := c.local(t, i).Version; got != version {
				t.Fatalf("after roll %v, %s runs %s", args, c.nodes[i].id, got)
			}
		}
	}
	roll(markedVersion, []int{0, 1, 2, 3}, "--binary", binary(t))
	// The flushes of t0 and t3 span the keys of the other tables. n4 also keeps what the removal of a replica leaves.
	c.moveReplicas(t, "n1", "n4", "t0", "t1", "t3")
	c.moveReplicas(t, "n4", "n1", "t1")

	roll(released, []int{3}, "rollback", "--only", "n4")
	c.whileFlushing(t, []string{"t0", "t3"}, func() { c.moveReplicas(t, "n1", "n4", "t1") })
	roll(released, []int{0, 1, 2, 3}, "rollback", "--skip", "n4")
	c.whileFlushing(t, []string{"t0", "t3"}, func() { c.moveReplicas(t, "n2", "n4", "t2") })
	roll(markedVersion, []int{0, 1, 2, 3}, "--binary", binary(t))
	c.verifyReplicas(t, f, tables)
}

// moveReplicas moves a replica of each table, and fails the test if a node exits, except by cancelledFlush.
func (c *cluster) moveReplicas(t *testing.T, from, to string, tables ...string) {
	t.Helper()
	for _, name := range tables {
		eventually(t, scalePatience, func() error {
			c.restartAfterCancelledFlush(t)
			var table api.Table
			if err := c.getAny("/v1/tables/"+name, &table); err != nil {
				return err
			}
			on := func(node string) bool {
				return slices.ContainsFunc(table.Replicas, func(r api.Replica) bool { return r.Node == node })
			}
			if !on(to) {
				a, err := c.call(0, http.MethodPost, "/v1/tables/"+name+"/replicas", fmt.Sprintf(`{"from":%q,"to":%q}`, from, to), nil)
				return fmt.Errorf("the move of %s has not begun: %s, %w", name, a, err)
			}
			if on(from) {
				return fmt.Errorf("table %s is moving: %+v", name, table.Replicas)
			}
			return nil
		})
	}
}

func (c *cluster) restartAfterCancelledFlush(t *testing.T) {
	t.Helper()
	for _, n := range c.nodes {
		if n.running() {
			continue
		}
		if !strings.Contains(n.tail(5), cancelledFlush) {
			t.Fatalf("%s ended: %s", n.id, n.process.State())
		}
		t.Logf("%s ended, and starts again:\n%s", n.id, n.tail(2))
		n.start(t, c.o.faults)
	}
}

// whileFlushing overwrites large rows of some tables while f runs, and then waits until all nodes are ready.
func (c *cluster) whileFlushing(t *testing.T, tables []string, f func()) {
	t.Helper()
	ctx, stop := context.WithCancel(t.Context())
	var writers sync.WaitGroup
	defer writers.Wait()
	defer stop()
	for _, table := range tables {
		writers.Go(func() {
			value := make([]byte, 512<<10)
			for i := 0; ctx.Err() == nil; i++ {
				rand.Read(value)
				if a, err := c.call(2, http.MethodPut, fmt.Sprintf("/v1/tables/%s/rows/large%02d", table, i%32), string(value), nil); err != nil || a.status/100 != 2 {
					pause(healthEvery)
				}
			}
		})
	}
	f()
	stop()
	for i := range c.nodes {
		eventually(t, scalePatience, func() error {
			c.restartAfterCancelledFlush(t)
			return c.health(i)
		})
	}
}
