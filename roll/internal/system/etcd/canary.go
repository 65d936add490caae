package etcd

import (
	"context"
	"errors"
	"strconv"
	"sync"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"tidal/roll/internal/system"
)

const canaryKey = "tidal-canary"

// canary implements system.Canary. Each write raises the version of its key by one, so a version that
// falls shows how many writes were lost. For example, if etcd has acknowledged version 12 and a later
// write finds version 9, three are gone.
type canary struct {
	client *client

	mu struct {
		sync.Mutex
		acknowledged int64 // the version of the newest acknowledged write, or 0
		lost         int64
	}
}

// Canary implements system.Cluster.
func (c *cluster) Canary() system.Canary { return &canary{client: c.client} }

// Attempt implements system.Canary.
func (c *canary) Attempt(ctx context.Context, n uint64) error {
	expected := c.acknowledgedVersion()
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

	c.mu.Lock()
	defer c.mu.Unlock()
	c.compareLocked(expected, previous)
	c.mu.acknowledged = max(c.mu.acknowledged, previous+1)
	return nil
}

// LostWrites implements system.Canary.
func (c *canary) LostWrites(ctx context.Context) (uint64, error) {
	expected := c.acknowledgedVersion()
	if expected == 0 {
		return 0, nil
	}
	stored, err := c.storedVersion(ctx)
	if err != nil {
		return 0, err
	}

	c.mu.Lock()
	defer c.mu.Unlock()
	c.compareLocked(expected, stored)
	return uint64(max(c.mu.lost, 0)), nil
}

// compareLocked counts the writes between the version that a request has found, and the one that had been
// acknowledged before the request began. It then continues from the version that it has found, so that
// later requests do not count the same loss again.
func (c *canary) compareLocked(expected, found int64) {
	if found >= expected || c.mu.acknowledged < expected {
		return
	}
	c.mu.lost += expected - found
	c.mu.acknowledged = found
}

func (c *canary) acknowledgedVersion() int64 {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.mu.acknowledged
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
