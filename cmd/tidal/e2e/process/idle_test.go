package process_test

import (
	"bufio"
	"bytes"
	"fmt"
	"net/http"
	"os"
	"strconv"
	"strings"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"
)

// Bounds of an idle cluster of three nodes and 10,000 tables.
const (
	idleTables   = 10_000
	idleCPU      = 0.05      // of one core, for the three nodes together
	naiveCPU     = 0.30      // minimum cost of ticking every group; less means a broken measurement
	idleMemory   = 120 << 20 // bytes of each node
	idleMeasure  = time.Minute
	idlePatience = 5 * time.Minute // for all groups to quiesce
)

// This test measures the cost of unused tables. With TIDAL_IDLE, as in `make idle`, it runs the full
// measurement and a control with quiescing disabled. Otherwise it only checks on a small cluster that all
// groups quiesce.
func TestIdleTablesQuiesceAndCostLittle(t *testing.T) {
	whole := os.Getenv("TIDAL_IDLE") != ""
	if !whole {
		t.Parallel()
	}
	c := newCluster(t, clusterOptions{plain: true})
	c.startAll(t)
	if !whole {
		c.createMany(t, 200)
		c.awaitAwake(t, time.Minute, 1) // the meta group
		return
	}
	c.createMany(t, idleTables)
	c.awaitAwake(t, idlePatience, 1)
	cpu, memory := c.measure(t, idleMeasure)
	if cpu > idleCPU {
		t.Errorf("%.1f %% of a core: want at most %.1f %%", 100*cpu, 100*idleCPU)
	}
	for i, n := range c.nodes {
		if memory[i] > idleMemory {
			t.Errorf("%s uses %d MB: want at most %d MB", n.id, memory[i]>>20, idleMemory>>20)
		}
	}
	for _, n := range c.nodes {
		n.kill()
		n.start(t, "never-quiet")
	}
	c.healthy(t, idlePatience)
	if cpu, _ := c.measure(t, idleMeasure/4); cpu < naiveCPU {
		t.Errorf("%.1f %% of a core with every group ticked: want more than %.1f %%", 100*cpu, 100*naiveCPU)
	}
}

// createMany makes n tables from many clients at once.
func (c *cluster) createMany(t *testing.T, n int) {
	t.Helper()
	begun := time.Now()
	var g errgroup.Group
	g.SetLimit(96)
	for k := range n {
		g.Go(func() error {
			a, err := c.call(k%len(c.nodes), http.MethodPut, fmt.Sprintf("/v1/tables/t%d", k), `{"replicas":3}`, nil)
			if err != nil || a.status/100 != 2 {
				return fmt.Errorf("create t%d: %s, %w", k, a, err)
			}
			return nil
		})
	}
	if err := g.Wait(); err != nil {
		t.Fatal(err)
	}
	t.Logf("%d tables made in %v", n, time.Since(begun).Round(time.Millisecond))
}

// awaitAwake waits until so many groups are awake on each node.
func (c *cluster) awaitAwake(t *testing.T, patience time.Duration, want int) {
	t.Helper()
	begun := time.Now()
	for i, n := range c.nodes {
		eventually(t, patience, func() error {
			awake, err := c.metric(i, "tidal_raft_groups_awake")
			if err == nil && int(awake) != want {
				err = fmt.Errorf("%s: %v groups are awake, want %d", n.id, awake, want)
			}
			return err
		})
	}
	t.Logf("all quiet after %v", time.Since(begun).Round(time.Millisecond))
}

// metric reads a node's metric without labels.
func (c *cluster) metric(i int, name string) (float64, error) {
	a, err := c.call(i, http.MethodGet, "/metrics", "", nil)
	if err != nil {
		return 0, err
	}
	s := bufio.NewScanner(bytes.NewReader(a.body))
	for s.Scan() {
		if v, found := strings.CutPrefix(s.Text(), name+" "); found {
			return strconv.ParseFloat(v, 64)
		}
	}
	return 0, fmt.Errorf("%s has no metric %s", c.nodes[i].id, name)
}

// measure returns the idle nodes' total CPU use over d, in cores, and each node's memory in bytes.
func (c *cluster) measure(t *testing.T, d time.Duration) (cpu float64, memory []int) {
	t.Helper()
	before := c.processorTime(t)
	begun := time.Now()
	<-time.After(d)
	took := time.Since(begun)
	after := c.processorTime(t)
	for i, n := range c.nodes {
		memory = append(memory, residentBytes(t, n.process.PID()))
		one := (after[i] - before[i]).Seconds() / took.Seconds()
		cpu += one
		t.Logf("%s: %.2f %% of a core, %d MB", n.id, 100*one, memory[i]>>20)
	}
	t.Logf("together %.2f %% of a core", 100*cpu)
	return cpu, memory
}

// processorTime returns each node's CPU time so far.
func (c *cluster) processorTime(t *testing.T) []time.Duration {
	t.Helper()
	var out []time.Duration
	for _, n := range c.nodes {
		out = append(out, processorTimeOf(t, n.process.PID()))
	}
	return out
}
