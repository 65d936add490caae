package main

import (
	"context"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"tidal/cmd/tidal/e2e/harness"
	"tidal/node/kit/sleep"
)

// measureLeases grants 50,000 leases with one row each, and measures the memory once the load is over.
func measureLeases(ctx context.Context, t *trial) error {
	c, err := startEtcdAPI(ctx, t)
	if err != nil {
		return err
	}
	defer c.close()
	value := randomValue(smallValue)
	_, err = load{clients: 4 * clients, do: func(ctx context.Context, n int) error {
		lease, failed := c.leases(n).LeaseGrant(ctx, &pb.LeaseGrantRequest{TTL: int64(time.Hour.Seconds())})
		if failed == nil {
			_, failed = c.kv(n).Put(ctx, &pb.PutRequest{Key: []byte(rowKey(n)), Value: value, Lease: lease.GetID()})
		}
		return failed
	}}.count(ctx, t.scaled(50_000))
	if err != nil {
		return err
	}
	if !sleep.For(ctx, 45*time.Second) {
		return ctx.Err()
	}
	t.record("memory of the cluster, MB", t.memory(harness.Resident), atMost(1).times(etcd))
	return nil
}
