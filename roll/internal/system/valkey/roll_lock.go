package valkey

import (
	"cmp"
	"context"
	"strconv"

	"tidal/roll/internal/system"
)

// RollLock implements system.Cluster.
func (c *cluster) RollLock(system.Claim) system.RollLock {
	key := &canaryKey{name: canaryPrefix + "lock"}
	key.setLastServer(c.recipe.Nodes[0])
	return &system.EntryLock{Entry: lockKey{client: &canary{cluster: c, entrances: c.recipe.Nodes}, key: key}}
}

// lockKey implements system.ExpiringEntry with the commands and the prefix of the canary. Whoever raises the key to 1 has
// created it.
type lockKey struct {
	client *canary
	key    *canaryKey
}

func (l lockKey) send(ctx context.Context, command string, arguments ...string) (int64, error) {
	number, err := l.client.readNumber(ctx, l.key, append([]string{command, l.key.name}, arguments...)...)
	return number, explain(ctx, err)
}

func lockLifeInSeconds() string { return strconv.Itoa(int(system.RollLockLife.Seconds())) }

// Exists implements system.ExpiringEntry. It also gives the key a lifetime if its creator has died before it could.
func (l lockKey) Exists(ctx context.Context) (bool, error) {
	claims, err := l.send(ctx, "GET")
	if claims > 0 {
		_, err = l.send(ctx, "EXPIRE", lockLifeInSeconds(), "NX")
	}
	return claims > 0, err
}

// Create implements system.ExpiringEntry.
func (l lockKey) Create(ctx context.Context) error {
	claims, err := l.send(ctx, "INCR")
	if err != nil || claims > 1 {
		return cmp.Or(err, system.ErrLockTaken)
	}

	_, err = l.Renew(ctx)
	return err
}

// Renew implements system.ExpiringEntry.
func (l lockKey) Renew(ctx context.Context) (bool, error) {
	renewedKeys, err := l.send(ctx, "EXPIRE", lockLifeInSeconds())
	return renewedKeys == 1, err
}

// Remove implements system.ExpiringEntry.
func (l lockKey) Remove(ctx context.Context) error {
	_, err := l.send(ctx, "EXPIRE", "0")
	return err
}
