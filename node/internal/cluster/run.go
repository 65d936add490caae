package cluster

import (
	"context"
	"fmt"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"tidal/node/api"
	"tidal/node/internal/format/apierr"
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

// refuseOtherCluster returns the refusal of a node whose cluster has this name and another id. The
// code tells the remote what to do: wrong-disk fences it, and conflict says that a working cluster
// counts it as a member.
func (gt *Gate) refuseOtherCluster(remote *wire.Hello, own *wire.Formation) *api.Error {
	node := remote.Incarnation.Node
	if wire.RecoveredFrom(own.ClusterID, remote.ClusterID) {
		return &api.Error{
			Code:    api.CodeWrongDisk,
			Message: fmt.Sprintf("node %s belongs to cluster id %s, which `tidal cluster recover` has replaced by %s", node, remote.ClusterID, own.ClusterID),
			Hint: "stop it and move its data directory aside, which may hold writes that the recovery lost; " +
				"then start it with an empty one and cluster.join",
		}
	}
	why := apierr.Forbidden("node %s belongs to cluster id %s, node %s to %s, both named %q: one of the two data directories is another cluster's",
		node, remote.ClusterID, gt.o.Node, own.ClusterID, gt.o.Name)
	_, member := gt.roster.member(node)
	// A cluster that has admitted nodes was not founded by accident.
	grown := slices.ContainsFunc(gt.roster.members(), func(m wire.Member) bool { return m.Replica != own.Replica(m.Node) })
	switch {
	case member && gt.metadata.Follows():
		why.Code = api.CodeConflict
	case !member && !grown:
		gt.boot.SuspectRival(remote)
	}
	return why
}

// yieldToRival stops this run from serving once a working cluster of the same name calls the node.
// The disk gets no fence: only an operator can tell which cluster to keep.
func (gt *Gate) yieldToRival(ctx context.Context) error {
	if why := gt.boot.AwaitRival(ctx); why != nil {
		gt.lease.fenced.Store(why)
		gt.o.Log.ErrorContext(ctx, "this node has founded a second cluster and stops serving", "reason", why.Message, "hint", why.Hint)
		gt.lease.setLease(leaseState{why: why.Error()})
	}
	return nil
}

const rejoinHint = "disable its service first, then delete its data directory: founders that start empty can found a second cluster; " +
	"to add the node again, start it with an empty directory and cluster.join"

// Removed returns a channel that is closed once the cluster has retired this node and the data
// directory is marked. The node must then stop.
func (dr *Drain) Removed() <-chan struct{} { return dr.removed }

// followRemoval drains this node while it is leaving, and fences its disk once it is retired.
func (dr *Drain) followRemoval(ctx context.Context) error {
	for {
		change := dr.changed.Wait()
		m, _ := dr.View().Member(dr.o.Node)
		// A node that joins replays the log, which may hold the removal of an earlier node of its name.
		own := m.Disk == dr.o.Identity.Disk
		dr.claims.SetRemoving(own && m.Leaving)
		dr.Claim()
		if own && m.Retired {
			break
		}
		if !sleep.OrWake(ctx, time.Minute, change) {
			return nil
		}
	}
	why := &api.Error{
		Message: fmt.Sprintf("node %s was removed from cluster %s at %s", dr.o.Node, dr.o.Name, time.Now().UTC().Format(time.RFC3339)),
		Hint:    rejoinHint,
	}
	if err := dr.writeFence(why); err != nil {
		return fmt.Errorf("mark the data directory as removed: %w", err)
	}
	dr.o.Log.InfoContext(ctx, "this node is removed from the cluster and stops")
	close(dr.removed)
	return nil
}
