package recipe

import (
	"context"
	"net/http"
	"os"
	"time"

	"tidal/node/kit/sleep"
	"tidal/roll/internal/system"
)

// HeldLock describes the lock that a running roll holds, so that another process can keep it up. It does not depend on the
// operator's file, which may change during the roll.
type HeldLock struct {
	Profile string        `json:"profile"`
	Holder  system.Claim  `json:"holder"`
	Nodes   []system.Node `json:"nodes"`
	Timeout time.Duration `json:"timeout"`
	CA      string        `json:"ca"`
	Cert    string        `json:"cert"`
	Key     string        `json:"key"`
}

// HeldLock returns the lock of the roll that has called HoldLock, or nil if the cluster has none.
func (c *Cluster) HeldLock() *HeldLock {
	holder := c.lockHolder.Load()
	if holder == nil {
		return nil
	}

	recipe := c.profileRecipe()
	return &HeldLock{
		Profile: c.Config.profileName,
		Holder:  *holder,
		Nodes:   recipe.Nodes,
		Timeout: recipe.Timeout,
		CA:      recipe.CA,
		Cert:    recipe.Cert,
		Key:     recipe.Key,
	}
}

// KeepUp renews the lock until ctx ends. client has the lock's TLS files. The result closes the connections that it has
// opened, and leaves the lock to its roll.
func (h *HeldLock) KeepUp(ctx context.Context, client *http.Client) (leave func()) {
	recipe := system.Recipe{Nodes: h.Nodes, HTTP: client, CA: h.CA, Cert: h.Cert, Key: h.Key, Getenv: os.Getenv, Timeout: h.Timeout}
	return keepUp(ctx, profilesByName()[h.Profile].Open(recipe).RollLock(h.Holder))
}

func keepUp(ctx context.Context, lock system.RollLock) (leave func()) {
	for ctx.Err() == nil {
		renewing, cancel := context.WithTimeout(ctx, lockCallLimit)
		_ = lock.KeepUp(renewing) // A cluster may be unable to grant the lock while a node restarts.
		cancel()

		sleep.For(ctx, lockRenewalInterval)
	}

	return func() { (&clusterLock{lock: lock}).release(ctx) }
}

// LockLife is the time for which other operators respect a lock after its last renewal.
const LockLife = system.RollLockLife
