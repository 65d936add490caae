package main

import (
	"context"
	"time"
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
	if err = sleep(ctx, time.Minute); err != nil {
		return err
	}
	const length = 30 * time.Second
	before := t.cpu()
	if err = sleep(ctx, length); err != nil {
		return err
	}
	t.record("CPU of the cluster, % of a core", 100*float64(t.cpu()-before)/float64(length), atMost(2))
	t.record("memory of the cluster, MB", t.memory(resident), atMost(300))
	return nil
}
