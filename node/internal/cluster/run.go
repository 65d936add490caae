package cluster

import (
	"context"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"tidal/node/api"
	"tidal/node/internal/format/wire"
	"tidal/node/internal/raft/rafthost"
	"tidal/node/internal/state/meta"
	"tidal/node/internal/sys/notify"
	"tidal/node/kit/sleep"
)

// Run forms or rejoins the cluster, then renews the lease and places tables until ctx ends. The node
// must be reachable before the call.
func (c *Cluster) Run(ctx context.Context) error {
	if err := c.boot.Run(ctx); err != nil || ctx.Err() != nil {
		return err
	}
	if err := c.Open(ctx); err != nil {
		return err
	}
	g, ctx := errgroup.WithContext(ctx)
	g.Go(func() error { return c.deliverFormation(ctx) })
	g.Go(func() error { return c.maintain(ctx) })
	g.Go(func() error { return c.Peers.watchPeers(ctx) })
	g.Go(func() error { return c.Lease.renewLease(ctx) })
	g.Go(func() error { return c.Lease.expireLeases(ctx) })
	g.Go(func() error { return c.Placement.move(ctx) })
	g.Go(func() error { return c.Drain.watchClaim(ctx) })
	g.Go(func() error { return c.Metadata.catchUp(ctx) })
	g.Go(func() error { return c.Metadata.steerLeadership(ctx) })
	g.Go(func() error { return c.Placement.reconfigure(ctx) })
	g.Go(func() error { return c.Drain.followRemoval(ctx) })
	g.Go(func() error { return c.Gate.yieldToRival(ctx) })
	return g.Wait()
}

// deliverFormation sends the formation to the other founders, if this node proposed it.
func (c *Cluster) deliverFormation(ctx context.Context) error {
	c.boot.Deliver(ctx, c.View, func() {
		if c.Metadata.state.Load().Term == 0 {
			c.o.Host.Campaign(uint64(api.MetaGroup)) // no leader yet, so no election timeout is needed
		}
	})
	return nil
}

// Open opens the stored metadata and tables without contacting peers. It opens nothing if the node
// has no cluster yet or they are already open.
func (c *Cluster) Open(ctx context.Context) error {
	if err := c.Roster.progress.Load(c.o.DB); err != nil {
		return err
	}
	if err := c.Roster.addresses.Load(c.o.DB); err != nil {
		return err
	}
	if !c.Formed() {
		return nil
	}
	select {
	case <-c.Metadata.opened:
		return nil
	default:
	}
	if err := c.Metadata.openMeta(ctx); err != nil {
		return err
	}
	c.Metadata.publishFeatureLevel(ctx)
	if err := c.Replicas.sweep(ctx, c.View()); err != nil {
		return err
	}
	return c.Replicas.reconcile(ctx, c.View())
}

// maintain keeps replicas, peers and readiness in step with the metadata.
func (c *Cluster) maintain(ctx context.Context) error {
	var access []*wire.Access
	var noAccess bool
	var revoked []wire.Revocation
	for {
		change := c.changed.Wait()
		delay := notify.UntilTick(time.Second)
		v := c.View()
		if !slices.Equal(v.Access, access) || v.Defaults.NoAccess != noAccess { // before reconcile, so that Replicas.AwaitReconciled covers it
			access = v.Access
			noAccess = v.Defaults.NoAccess
			c.o.OnAccess()
		}
		if !meta.SameRevocations(v.Revoked, revoked) {
			revoked = v.Revoked
			c.o.OnRevoked(ctx)
		}
		if err := c.Replicas.reconcile(ctx, v); err != nil {
			return err
		}
		c.Metadata.publishFeatureLevel(ctx)
		c.Roster.updateMetaNodes()
		c.Roster.updatePeers()
		if err := c.Roster.addresses.Store(c.o.DB, c.View()); err != nil {
			c.o.Log.WarnContext(ctx, "addresses of other nodes not stored", "error", err)
		}
		caughtUp := c.Replicas.updateLatches()
		if c.Replicas.campaign() || !caughtUp {
			change = nil // poll instead of waking on every change
			delay = 50 * time.Millisecond
		}
		if !sleep.OrWake(ctx, delay, change) {
			return nil
		}
	}
}

// Observe handles a group's change of state. The host's loop calls it, so it must not block.
func (c *Cluster) Observe(e rafthost.Event) {
	if e.Group == uint64(api.MetaGroup) {
		s := e.State
		was := c.Metadata.state.Load()
		if s.Owns && !was.Owns {
			c.Lease.renewals.reset() // before the new state is visible
			c.Metadata.rolls.reset(time.Now())
		}
		c.Metadata.state.Store(&s)
	}
	if c.directory.SetOwned(api.TableID(e.Group), e.State) {
		c.o.Net.Nudge()
	}
	c.changed.Fire()
}
