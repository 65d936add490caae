package patroni

import (
	"context"
	"errors"
	"fmt"
	"time"

	"tidal/node/kit/sleep"
)

const (
	defaultTTL           = 30 // seconds
	storeContactInterval = 500 * time.Millisecond
	// timesForWholeCycle counts values of dcs_last_seen: one from before the wait, and one for each end of a cycle.
	timesForWholeCycle = 3
)

// AwaitStoreContact implements system.StoreClient.
//
// Each cycle of a leader reads the store, which sets dcs_last_seen, and then renews the lock or demotes. The
// read may come from a cache, so only a leader that begins the next cycle too has shown that it can write.
// The page /cluster also sets that time, and is therefore not read here.
func (c *cluster) AwaitStoreContact(ctx context.Context, leader string) error {
	address := newNode(c.recipe.Node(leader)).url

	// A member that has lost its store may not show its settings, and the defaults then limit the wait.
	config := readPage[dynamicConfig](ctx, c.queries, address+"/config").Value
	limit := time.Duration(config.TTL.number(defaultTTL)+config.LoopWait.number(defaultLoopWait)) * time.Second
	deadline := time.Now().Add(limit)

	timesOfContact := map[int64]bool{}
	for {
		status := c.readStatus(ctx, address)
		if status.Err == nil {
			if !status.Value.actsAsLeader() {
				return errors.New("has stopped leading")
			}
			timesOfContact[status.Value.StoreLastSeen] = true
		}
		if len(timesOfContact) >= timesForWholeCycle {
			return nil
		}

		if time.Now().Before(deadline) && sleep.For(ctx, storeContactInterval) {
			continue
		}
		if status.Err != nil {
			return fmt.Errorf("does not answer: %w", status.Err)
		}
		return fmt.Errorf("has not shown within %s that it reaches its configuration store", limit)
	}
}

func (s *memberStatus) actsAsLeader() bool {
	return s.isPrimary() || s.Role == "standby_leader"
}
