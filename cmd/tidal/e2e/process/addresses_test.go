package process_test

import (
	"os"
	"testing"
	"time"
)

// reconfigure rewrites the nodes' configuration files from the cluster's current state.
func (c *cluster) reconfigure(t *testing.T, nodes ...*node) {
	t.Helper()
	for _, n := range nodes {
		if err := os.WriteFile(n.config, []byte(c.toml(n)), 0o600); err != nil {
			t.Fatal(err)
		}
	}
}

// This test starts a node at a new address that only its own file has, and then all nodes at once.
func TestClusterSurvivesAddressChanges(t *testing.T) {
	t.Parallel()
	c := newCluster(t, clusterOptions{direct: true})
	c.startAll(t)
	c.createTables(t, 1)
	move := func(nodes ...*node) {
		for _, n := range nodes {
			n.kill()
			n.listen = freePorts(t, 1)[0]
		}
		c.reconfigure(t, nodes...)
		for _, n := range nodes {
			n.start(t, c.o.faults)
		}
		c.healthy(t, 30*time.Second)
	}
	move(c.nodes[0])
	move(c.nodes...)
}
