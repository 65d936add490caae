package nats_test

// This test pastes the commands of the task page on NATS, with real servers behind them.

import (
	"slices"
	"testing"

	"tidal/cmd/tidal/e2e/harness/foreign"
	"tidal/cmd/tidal/e2e/harness/foreign/site"
	"tidal/cmd/tidal/e2e/harness/rig"
	"tidal/node/kit/shelltext"
)

func TestPageOnNATSCanBeFollowed(t *testing.T) {
	c := site.StartNATS(t)
	c.PrintFile(t, rig.Binary(t), "nats")
	c.AwaitPlan(t)

	ca, cert, key := c.Files(c.All[0])
	ownFlags := shelltext.Join(slices.Concat([]string{"--ca", ca, "--cert", cert, "--key", key}, c.Flags))
	reader := foreign.PageReader{
		T:           t,
		Docs:        "../../../../../docs",
		Environment: c.Environment(t),
		Changes:     []string{"--profile nats", "--profile nats " + ownFlags, "--cluster etcd", "--cluster bus"},
	}
	for _, s := range c.All {
		reader.Changes = append(reader.Changes, "node-"+s.ID+".example.com", s.Host)
	}

	reader.FollowPage("systems/nats.md", "Describe the cluster")
	reader.FollowPage("systems/start.md", "Restart the nodes")
}
