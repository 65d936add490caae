package scale_test

// These tests grow and shrink a cluster whose network or disk is slower than the copies' lowest rate allows for.

import (
	"testing"
	"time"

	"tidal/cmd/tidal/e2e/harness/rig"
	"tidal/cmd/tidal/e2e/tier"
)

func TestScaleOutOnSlowLinksFailsNoRequest(t *testing.T) {
	limitLinks := func(c *rig.Cluster) { c.Net.LimitSending(t, 50) }

	scaleOutWithHardship(t, rig.Options{Apart: true}, limitLinks)
}

// One founder and one joiner are slow, so that a slow disk both sends and receives.
func TestScaleOutBesideSlowDisksFailsNoRequest(t *testing.T) {
	delaySyncs := func(c *rig.Cluster) {
		const delayOf30Milliseconds = "fsync,fdatasync:delay_enter=30000"
		c.Nodes[0].InjectIntoSyncs(t, delayOf30Milliseconds)
		c.Nodes[3].InjectIntoSyncs(t, delayOf30Milliseconds)
	}

	scaleOutWithHardship(t, rig.Options{Direct: true}, delaySyncs)
}

func scaleOutWithHardship(t *testing.T, options rig.Options, beginHardship func(*rig.Cluster)) {
	t.Helper()
	tier.SkipBelow(t, tier.Release)
	const tableCount = 10
	megabytes := 300

	options.Nodes = 5
	options.Joiners = 2
	c := rig.NewCluster(t, options)
	c.StartAll(t)
	tables := c.DefaultTables(t, tableCount)
	c.Preload(t, tables, megabytes)

	// No copy may begin before the hardship does.
	c.Admin(t, 0, "cluster balance off")
	c.JoinEmpty(t, c.Nodes[3:]...)
	beginHardship(c)

	clients := &steadyClients{c: c, tables: tables, rows: megabytes * 1e6 / rig.PreloadedBytes}
	stop := clients.start(t)
	defer stop()

	began := time.Now()
	rig.Pause(2 * p99Window)
	usual := clients.p99(began, 2*p99Window)
	tier.Figuref(t, "the usual p99 is %v", usual)

	clients.measure(t, "growing", usual, func() { c.Admin(t, 0, "cluster balance on --wait") })
	expectEvenReplicas(t, c, len(c.Nodes), tableCount)

	clients.measure(t, "shrinking", usual, func() { c.Admin(t, 0, "node remove --yes n4 n5") })
	stop()

	clients.expectWrites(t)
	expectRowCount(t, c, tables, clients.rows+clients.writeCount())
}
