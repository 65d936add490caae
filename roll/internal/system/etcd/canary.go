package etcd

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"tidal/roll/internal/system"
)

const canaryKey = "tidal-canary"

// canary implements system.Canary. Each write raises the version of its key by one, so a version
// that falls shows how many writes were lost.
type canary struct {
	client   *client
	versions system.WriteCounter
	// hasWritten is set once a write of this run has succeeded.
	hasWritten atomic.Bool
}

// savedCanaryFormat is the version of savedCanary.
const savedCanaryFormat = 1

// savedCanary is a canary's state, which the journal keeps for the next run of its roll.
type savedCanary struct {
	Format       int   `json:"format"`
	Acknowledged int64 `json:"acknowledged"`
	Lost         int64 `json:"lost"`
}

// Canary implements system.Cluster.
func (c *cluster) Canary() system.Canary { return &canary{client: c.client} }

// Begin implements system.Canary.
func (c *canary) Begin(start system.CanaryStart) error {
	// A member that is cut off from its peers accepts connections, and lets each request hang.
	recipe := c.client.recipe
	recipe.Nodes = slices.DeleteFunc(slices.Clone(recipe.Nodes), func(n system.Node) bool { return slices.Contains(start.Away, n.ID) })
	if len(recipe.Nodes) > 0 {
		c.client = &client{recipe: recipe}
	}

	if start.Earlier == nil {
		return nil
	}
	var saved savedCanary
	if err := json.Unmarshal(start.Earlier, &saved); err != nil {
		return fmt.Errorf("read the canary's earlier writes: %w", err)
	}
	if saved.Format != savedCanaryFormat {
		return fmt.Errorf("the canary's earlier writes have format %d, and this program knows %d", saved.Format, savedCanaryFormat)
	}

	c.versions.Continue(saved.Acknowledged, saved.Lost)
	return nil
}

// Save implements system.Canary.
func (c *canary) Save() []byte {
	saved := savedCanary{Format: savedCanaryFormat}
	saved.Acknowledged, saved.Lost = c.versions.Progress()

	text, _ := json.Marshal(saved) //nolint:errchkjson // Numbers always have an encoding.
	return text
}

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
	if errors.Is(err, rpctypes.ErrNoSpace) && !c.hasWritten.Load() {
		_, err = c.storedVersion(ctx)
		return err
	}
	if err != nil {
		return err
	}

	c.hasWritten.Store(true)
	c.versions.Wrote(expected, previous+1)
	return nil
}

// LostWrites implements system.Canary.
func (c *canary) LostWrites(ctx context.Context) (uint64, error) {
	expected := c.versions.Acknowledged()
	if expected == 0 {
		return c.versions.Lost(0, 0), nil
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

// TryRoute implements system.Routed. It makes a linearizable read, which needs a leader and a quorum as a write does. A
// write would disturb the count by which the canary finds lost writes.
func (c *cluster) TryRoute(ctx context.Context) error {
	scheme, _, _ := strings.Cut(c.recipe.Nodes[0].Values["url"], "://")

	return c.client.call(ctx, []string{scheme + "://" + c.recipe.Route.String()}, func(ctx context.Context, connected *clientv3.Client) error {
		_, err := connected.Get(ctx, canaryKey, clientv3.WithCountOnly())
		return explain(ctx, err)
	})
}
