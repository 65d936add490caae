package main

import (
	"context"
	"math/rand/v2"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"tidal/cmd/tidal/e2e/harness"
	"tidal/node/kit/sleep"
)

const (
	updateRate = 1000 // a second
	updateFor  = 4 * time.Minute
	// Like kube-apiserver, a client compacts at each interval to the revision of the interval before. So at least one
	// interval of history is retained.
	compactEvery = 30 * time.Second
	measureEvery = 5 * time.Second // the disk
)

// measureHistory loads 20 GB into a history table of a single node, and updates random rows while it is compacted.
func measureHistory(ctx context.Context, t *trial) error {
	c, err := startTidal(ctx, t, 1)
	if err != nil {
		return err
	}
	defer c.close()
	if err = c.command(ctx, "tables", "create", etcdTable, "--history", "manual"); err != nil {
		return err
	}
	rows := t.scaled(20_000_000_000 / largeValue)
	rate, err := c.fill(ctx, []string{etcdTable}, rows, largeValue)
	if err != nil {
		return err
	}
	t.record("bulk load, MB a second", rate, goal{})
	client, err := dialEtcd(ctx, t)
	if err != nil {
		return err
	}
	defer client.close()
	var disk int64
	m, err := load{clients: clients, rate: updateRate, do: func(ctx context.Context, n int) error {
		_, failed := client.kv(n).Put(ctx, &pb.PutRequest{Key: []byte(rowKey(rand.IntN(rows))), Value: randomValue(largeValue)})
		return failed
	}}.during(ctx, func() (err error) {
		disk, err = keepCompacting(ctx, client, t.path(name(0)))
		return err
	})
	if err != nil {
		return err
	}
	needed := (float64(rows) + updateRate*compactEvery.Seconds()) * largeValue
	t.record("p99 of updates, ms", m.latency(99), goal{})
	t.record("longest update, ms", m.latency(100), atMost(500))
	t.record("most disk for each byte of rows and history", float64(disk)/needed, atMost(2))
	t.record("most memory, MB", t.memory(harness.PeakResident), atMost(1400))
	return nil
}

// keepCompacting compacts for updateFor, and returns the largest size that it saw of a folder.
func keepCompacting(ctx context.Context, client etcdClient, folder string) (disk int64, err error) {
	var earlier int64
	for range updateFor / compactEvery {
		now, err := client.kv(0).Range(ctx, &pb.RangeRequest{Key: []byte(readKey)})
		if err == nil && earlier > 0 {
			_, err = client.kv(0).Compact(ctx, &pb.CompactionRequest{Revision: earlier})
		}
		if err != nil {
			return 0, err
		}
		earlier = now.GetHeader().GetRevision()
		for range compactEvery / measureEvery {
			if !sleep.For(ctx, measureEvery) {
				return 0, ctx.Err()
			}
			disk = max(disk, diskUsage(folder))
		}
	}
	return disk, nil
}
