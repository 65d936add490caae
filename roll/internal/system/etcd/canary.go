package etcd

import (
	"context"
	"errors"
	"strconv"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"tidal/roll/internal/system"
)

const canaryKey = "tidal-canary"

// canary implements system.Canary. Each write raises the version of its key by one, so a version that
// falls shows how many writes were lost.
type canary struct {
	client   *client
	versions system.WriteCounter
}

// Canary implements system.Cluster.
func (c *cluster) Canary() system.Canary { return &canary{client: c.client} }

// Attempt implements system.Canary.
func (c *canary) Attempt(ctx context.Context, n uint64) error {
	expected := c.versions.Acknowledged()
	var previous int64
	err := c.client.callAny(ctx, func(ctx context.Context, connected *clientv3.Client) error {
		answer, err := connected.Put(ctx, canaryKey, strconv.FormatUint(n, 10), clientv3.WithPrevKV())
		if err == nil {
			previous = answer.PrevKv.GetVersion()
		}
		return err
	})

	// A cluster that was full before the roll needs that roll to raise its quota. Its clients can only
	// read, so the canary does the same. If it fills up during the roll, that is a failure.
	if errors.Is(err, rpctypes.ErrNoSpace) && expected == 0 {
		_, err = c.storedVersion(ctx)
		return err
	}
	if err != nil {
		return err
	}

	c.versions.Wrote(expected, previous+1)
	return nil
}

// LostWrites implements system.Canary.
func (c *canary) LostWrites(ctx context.Context) (uint64, error) {
	expected := c.versions.Acknowledged()
	if expected == 0 {
		return 0, nil
	}
	stored, err := c.storedVersion(ctx)
	if err != nil {
		return 0, err
	}
	return c.versions.Lost(expected, stored), nil
}

// storedVersion returns the version of the canary's key, or 0 if the key does not exist.
func (c *canary) storedVersion(ctx context.Context) (version int64, _ error) {
	err := c.client.callAny(ctx, func(ctx context.Context, connected *clientv3.Client) error {
		answer, err := connected.Get(ctx, canaryKey)
		if err == nil && len(answer.Kvs) > 0 {
			version = answer.Kvs[0].GetVersion()
		}
		return err
	})
	return version, err
}
