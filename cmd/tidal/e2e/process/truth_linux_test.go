package process_test

import (
	"fmt"
	"net/http"
	"path/filepath"
	"slices"
	"syscall"
	"testing"
	"time"

	"tidal/node/api"
)

// outage is a fault of a cluster of three, with the facts that follow from it.
type outage struct {
	name    string
	victims int // the leader of the metadata is the first
	inflict func(t *testing.T, c *cluster, victim int)
	dead    bool   // a victim answers nothing
	heard   bool   // a victim still sends heartbeats
	cause   string // part of the reason that commands give for a victim
}

func killNode(_ *testing.T, c *cluster, victim int) { c.nodes[victim].kill() }

func freezeNode(t *testing.T, c *cluster, victim int) {
	t.Helper()
	if err := c.nodes[victim].signal(syscall.SIGSTOP); err != nil {
		t.Fatal(err)
	}
}

// fillNode returns when the node has measured its free space.
func fillNode(t *testing.T, c *cluster, victim int) {
	t.Helper()
	leave(t, filepath.Join(c.data(c.nodes[victim].id), "filler"), 24<<20)
	c.awaitUnready(t, victim)
}

// expelNode has the cluster give up a node's disk, and starts the node on that disk again.
func expelNode(t *testing.T, c *cluster, victim int) {
	t.Helper()
	n := c.nodes[victim]
	n.kill()
	eventually(t, time.Minute, func() error {
		if code, out := c.tidal(t, c.asAdmin("node", "replace", n.id, "--yes")...); code != 0 {
			return fmt.Errorf("node replace: exit %d: %s", code, out)
		}
		return nil
	})
	n.start(t, "")
	c.awaitUnready(t, victim)
}

// cutOffNode drops all packets between a node and its peers. Clients still reach it.
func cutOffNode(t *testing.T, c *cluster, victim int) {
	t.Helper()
	for i := range c.nodes {
		if i != victim && (c.net.cut(i, victim) != nil || c.net.cut(victim, i) != nil) {
			t.Fatalf("%s cannot be cut off", c.nodes[victim].id)
		}
	}
}

func (c *cluster) awaitUnready(t *testing.T, i int) {
	t.Helper()
	eventually(t, time.Minute, func() error {
		a, err := c.call(i, http.MethodGet, "/health", "", nil)
		if err == nil && a.status != http.StatusServiceUnavailable {
			err = fmt.Errorf("/health: %s", a)
		}
		return err
	})
}

// startForTruth starts the cluster with three tables and a context for each node, and waits until
// all commands report it as healthy. It returns the index of the metadata's leader.
func (c *cluster) startForTruth(t *testing.T) int {
	t.Helper()
	c.startAll(t)
	c.createTables(t, truthTables)
	c.writeNodeContexts(t)
	eventually(t, time.Minute, func() error { return (&facts{c: c, settled: true}).compare(t) })
	var s api.Status
	for _, n := range c.nodes { // one at a time: commands that run together overwrite each other's cache
		eventually(t, time.Minute, func() error { return c.ask(t, "status", "-o", "json", "--cluster", n.id).decode(0, &s) })
	}
	return slices.IndexFunc(c.nodes, func(n *node) bool { return n.id == s.MetaLeader })
}

// This test compares every command, asked of every node, with the facts 1 s and 30 s after a fault.
// No command gets a second attempt.
func TestCommandsReportFactsAfterEachFault(t *testing.T) {
	onDemand(t, "TIDAL_TRUTH", "truth")
	for _, o := range []outage{
		{name: "kill", victims: 1, inflict: killNode, dead: true, cause: "has not heard it"},
		{name: "kill two", victims: 2, inflict: killNode, dead: true, cause: "has not heard it"},
		{name: "freeze", victims: 1, inflict: freezeNode, dead: true, cause: "has not heard it"},
		{name: "freeze two", victims: 2, inflict: freezeNode, dead: true, cause: "has not heard it"},
		{name: "fill", victims: 1, inflict: fillNode, heard: true, cause: "disk"},
		{name: "expel", victims: 1, inflict: expelNode, cause: "refuse"},
		{name: "cut off", victims: 1, inflict: cutOffNode, cause: "hear"},
	} {
		t.Run(o.name, func(t *testing.T) {
			c := newCluster(t, clusterOptions{apart: true})
			for _, n := range c.nodes {
				c.onTmpfs(t, n, 256<<20)
			}
			leader, f := c.startForTruth(t), &facts{c: c, outage: o}
			for k := range o.victims {
				f.hit(t, (leader+k)%len(c.nodes))
			}
			began := time.Now()
			for _, at := range []time.Duration{time.Second, 30 * time.Second} {
				<-time.After(time.Until(began.Add(at))) // the moment is the subject of the test
				f.settled = at > time.Second
				if err := f.compare(t); err != nil {
					t.Errorf("after %v:\n%v", at, err)
				}
			}
		})
	}
}

// This test is the short form: it needs no root, and repeats the commands until they agree
// with the facts. The node that survives owns tables and leads the metadata.
func TestCommandsSoonReportFactsAfterFault(t *testing.T) {
	t.Parallel()
	c := newCluster(t, clusterOptions{direct: true})
	leader, f := c.startForTruth(t), &facts{c: c}
	for k, inflict := range []func(*testing.T, *cluster, int){freezeNode, killNode} {
		f.outage = outage{inflict: inflict, dead: true, cause: "has not heard it"}
		f.hit(t, (leader+1+k)%len(c.nodes))
		eventually(t, time.Minute, func() error { return f.status(c.ask(t, c.asAdmin("status", "-o", "json")...)) })
		eventually(t, 2*time.Minute, func() error { return f.compare(t) })
	}
}
