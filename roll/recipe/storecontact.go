package recipe

import (
	"context"

	"tidal/roll/internal/system"
)

// AwaitStoreContact waits for evidence that a leader still reaches the store that has its lock, as Patroni's
// leader must reach etcd. It returns false at once if the recipe's profile knows no such store. The text of
// the error continues a sentence that begins with the node.
func (c *Cluster) AwaitStoreContact(ctx context.Context, leader string) (hasStore bool, _ error) {
	if _, err := c.Config.member(leader); err != nil || c.Config.profile == nil {
		return false, err
	}
	client, hasStore := c.builtIn().(system.StoreClient)
	if !hasStore {
		return false, nil
	}
	return true, c.profileError(client.AwaitStoreContact(ctx, leader))
}
