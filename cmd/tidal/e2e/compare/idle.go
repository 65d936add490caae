package main

import (
	"context"
	"time"

	"tidal/cmd/tidal/e2e/harness"
	"tidal/node/kit/sleep"
)

// measureIdle measures a cluster with 10,000 tables that nobody uses.
func measureIdle(ctx context.Context, t *trial) error {
	c, err := startTidal(ctx, t, nodes)
	if err != nil {
		return err
	}
	err = c.createTables(ctx, t.scaled(10_000))
	c.close()
	if err != nil {
		return err
	}
	if !sleep.For(ctx, time.Minute) {
		return ctx.Err()
	}
	const length = 30 * time.Second
	before := t.cpu()
	if !sleep.For(ctx, length) {
		return ctx.Err()
	}
	t.record("CPU of the cluster, % of a core", 100*float64(t.cpu()-before)/float64(length), atMost(2))
	t.record("memory of the cluster, MB", t.memory(harness.Resident), atMost(300))
	return nil
}
