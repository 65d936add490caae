package restart_test

import (
	"context"
	"crypto/rand"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"syscall"
	"testing"

	"tidal/cmd/tidal/e2e/harness/rig"
	"tidal/cmd/tidal/e2e/tier"
	"tidal/node/api"
)

// runRelease gives each node its own copy of a released binary, which a roll may replace.
func runRelease(t *testing.T, c *rig.Cluster, release string) {
	t.Helper()
	content, err := os.ReadFile(rig.Foreign(t, "tidal-"+release))
	if err != nil {
		t.Fatal(err)
	}

	// A process that another test starts meanwhile would inherit the open file, and the copy could then not be run.
	syscall.ForkLock.RLock()
	defer syscall.ForkLock.RUnlock()
	for _, n := range c.Nodes {
		n.Program = filepath.Join(t.TempDir(), "tidal")
		if err = os.WriteFile(n.Program, content, 0o755); err != nil {
			t.Fatal(err)
		}
	}
}

// This test upgrades a cluster of the release before under writers that never retry, and rolls it back. A node
// that was rolled back receives replicas from this release and from its own, while large rows keep it flushing.
func TestUpgradeFromReleaseAndRollbackKeepData(t *testing.T) {
	tier.SkipBelow(t, tier.Release)
	c := rig.NewCluster(t, rig.Options{Nodes: 4, Joiners: 1, Direct: true})
	runRelease(t, c, api.OldestRelease())
	c.StartAll(t)
	released := c.Local(t, 0).Version
	c.Admin(t, 0, "cluster balance off")
	tables := c.DefaultTables(t, 4)
	c.Preload(t, tables, 16)
	c.JoinEmpty(t, c.Nodes[3])
	f := rig.Launch(t, c.Targets(), rig.FleetOptions{Tables: tables, PerTable: 1, Rate: 10})
	roll := func(version string, nodes []int, args ...string) {
		t.Helper()
		if out := c.Roll(t, append(args, "--yes", "--settle", "0s")...); out.Code != 0 {
			t.Fatalf("roll %v: exit %d\n%s", args, out.Code, out)
		}
		for _, i := range nodes {
			if got := c.Local(t, i).Version; got != version {
				t.Fatalf("after roll %v, %s runs %s", args, c.Nodes[i].ID, got)
			}
		}
	}
	roll(rig.MarkedVersion, []int{0, 1, 2, 3}, "--binary", rig.Binary(t))
	// The flushes of t0 and t3 span the keys of the other tables. n4 also keeps what the removal of a replica leaves.
	moveReplicas(t, c, "n1", "n4", "t0", "t1", "t3")
	moveReplicas(t, c, "n4", "n1", "t1")

	roll(released, []int{3}, "rollback", "--only", "n4")
	whileFlushing(t, c, []string{"t0", "t3"}, func() { moveReplicas(t, c, "n1", "n4", "t1") })
	roll(released, []int{0, 1, 2, 3}, "rollback", "--skip", "n4")
	whileFlushing(t, c, []string{"t0", "t3"}, func() { moveReplicas(t, c, "n2", "n4", "t2") })
	roll(rig.MarkedVersion, []int{0, 1, 2, 3}, "--binary", rig.Binary(t))
	c.VerifyReplicas(t, f, tables).RefusedNothing(t)
}

// moveReplicas moves a replica of each table, and fails the test if a node exits.
func moveReplicas(t *testing.T, c *rig.Cluster, from, to string, tables ...string) {
	t.Helper()
	for _, name := range tables {
		rig.Eventually(t, rig.ScalePatience, func() error {
			wantAllRunning(t, c)
			var table api.Table
			if err := c.GetAny("/v1/tables/"+name, &table); err != nil {
				return err
			}
			on := func(node string) bool {
				return slices.ContainsFunc(table.Replicas, func(r api.Replica) bool { return r.Node == node })
			}
			if !on(to) {
				a, err := c.Call(0, http.MethodPost, "/v1/tables/"+name+"/replicas", fmt.Sprintf(`{"from":%q,"to":%q}`, from, to), nil)
				return fmt.Errorf("the move of %s has not begun: %s, %w", name, a, err)
			}
			if on(from) {
				return fmt.Errorf("table %s is moving: %+v", name, table.Replicas)
			}
			return nil
		})
	}
}

func wantAllRunning(t *testing.T, c *rig.Cluster) {
	t.Helper()
	for _, n := range c.Nodes {
		if !n.Running() {
			t.Fatalf("%s ended: %s\n%s", n.ID, n.Process.State(), n.Tail(5))
		}
	}
}

// whileFlushing overwrites large rows of some tables while f runs, and then waits until all nodes are ready.
func whileFlushing(t *testing.T, c *rig.Cluster, tables []string, f func()) {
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
				if a, err := c.Call(2, http.MethodPut, fmt.Sprintf("/v1/tables/%s/rows/large%02d", table, i%32), string(value), nil); err != nil || a.Status/100 != 2 {
					rig.Pause(rig.HealthEvery)
				}
			}
		})
	}
	f()
	stop()
	for i := range c.Nodes {
		rig.Eventually(t, rig.ScalePatience, func() error {
			wantAllRunning(t, c)
			return c.Health(i)
		})
	}
}
