package process_test

import (
	"syscall"
	"testing"
	"time"
)

// This test kills and restarts all three nodes at once under load, twice. Acknowledged writes must exist
// once and refused ones not at all. All replicas must agree on unknown outcomes, and batches must be
// atomic.
func TestCrashOfAllNodesKeepsAcknowledgedWrites(t *testing.T) {
	const rounds = 2
	c := newCluster(t, clusterOptions{delay: linkDelay})
	c.startAll(t)
	tables := c.createTables(t, gracefulTables)
	f := launch(t, c.targets(), fleetOptions{tables: tables, perTable: gracefulWriters, rate: gracefulPace})
	b := launchBatcher(t, c.targets(), tables[0])
	f.awaitAcked(t, 1000)
	b.await(t, 35)
	for range rounds {
		for _, n := range c.nodes {
			if err := n.signal(syscall.SIGKILL); err != nil {
				t.Fatal(err)
			}
		}
		for i, n := range c.nodes {
			<-n.process.Exited()
			eventually(t, 5*time.Second, func() error { return f.outOfRotation(i) })
		}
		began := time.Now()
		for _, n := range c.nodes {
			n.start(t, c.o.faults)
		}
		for i := range c.nodes {
			eventually(t, 30*time.Second, func() error { return f.inRotation(i) })
		}
		t.Logf("all back in rotation %v after the crash", time.Since(began).Round(time.Millisecond))
		f.awaitAcked(t, 1000)
		b.await(t, 35)
	}
	lasted := time.Since(f.began)
	b.report(t)
	f.stop()
	writes := f.writes()
	r := summarise(writes, lasted)
	count := map[outcome]int{}
	for _, w := range writes {
		count[w.outcome]++
	}
	t.Logf("%s", r)
	if count[unknown] == 0 {
		t.Error("no write was in flight at a kill: the load proves nothing")
	}
	wrong, applied := readBack(c.targets(), append(writes, f.unsent(tables)...), followerLag)
	t.Logf("%d acknowledged; of %d unknown %d were applied; %d refused", count[acked], count[unknown], applied, count[refused])
	showList(t, "read back", wrong)
}
