package cluster

import (
	"context"
	"time"

	"tidal/node/api"
	"tidal/node/internal/cluster/claims"
	"tidal/node/internal/format/wire"
	"tidal/node/kit/sleep"
	"tidal/node/rules/quorum"
)

// Drain takes this node out of service: for a claim, a full disk, a stop or its removal.
type Drain struct {
	*shared

	lease     *Lease
	metadata  *Metadata
	peers     *Peers
	placement *Placement

	claims       claims.State
	stopRequests stopRequests  // used on the metadata leader
	removed      chan struct{} // closed when the cluster has retired this node
	// probations holds the probation of the links for each node that has asked to stop. It is used on
	// the metadata leader, under the metadata's exitLock.
	probations map[string]quorum.Probation
}

// markTimeout limits the wait for the metadata to record a drain. Tables are handed over even if the
// metadata has no leader.
const markTimeout = 2 * time.Second

// Acquire claims this node's drain for ttl. The node hands its tables over in the background and
// takes none until the claim ends. Error codes: claimed, stale-epoch.
func (dr *Drain) Acquire(o api.NodeOrder, ttl time.Duration) error {
	var epoch uint64
	var err error
	if o.Roll != 0 {
		epoch, err = dr.claims.AcquireForRoll(o, time.Now(), ttl)
	} else {
		epoch, err = dr.claims.Acquire(o.Epoch, o.By, time.Now(), ttl)
	}
	if err != nil {
		return err
	}
	if !dr.draining.Load() {
		dr.o.Log.Info("drain claimed", "by", o.By, "epoch", epoch, "ttl", ttl)
	}
	dr.Claim()
	return nil
}

// Release ends a claim on this node's drain.
func (dr *Drain) Release(o api.NodeOrder) error {
	if err := dr.claims.Release(o, time.Now()); err != nil {
		return err
	}
	dr.o.Log.Info("drain claim released", "by", o.By, "epoch", o.Epoch)
	dr.Claim()
	return nil
}

// MayOrder returns an error if an order conflicts with the claim on this node.
func (dr *Drain) MayOrder(o api.NodeOrder) error { return dr.claims.Allows(o, time.Now()) }

// Claim updates the draining state and returns the claim in force, or nil.
func (dr *Drain) Claim() *api.Claim {
	claim, changed, over := dr.claims.Evaluate(time.Now(), &dr.draining)
	if over {
		dr.o.Log.Warn("the drain claim expired: the node takes tables again")
		dr.o.Events(api.Event{Kind: api.EventAbandoned, Member: dr.o.Node, From: "the drain", Why: "its claim has expired"})
	}
	if changed {
		dr.changed.Fire()
	}
	return claim
}

// watchClaim expires the claim, and keeps the lease's draining flag up to date.
func (dr *Drain) watchClaim(ctx context.Context) error {
	for {
		change := dr.changed.Wait()
		claim := dr.Claim()
		l, held := dr.View().Lease(dr.o.Node)
		if drain := dr.draining.Load(); held && l.Incarnation == dr.o.Identity.Incarnation && l.Draining != drain && !dr.lease.withdrawn.Load() {
			call, cancel := context.WithTimeout(ctx, 2*time.Second)
			dr.markLease(call, drain)
			cancel()
		}
		if (claim != nil || dr.peers.fullDisks.own.Load()) && dr.metadata.state.Load().Leads {
			call, cancel := context.WithTimeout(ctx, time.Second)
			dr.metadata.transferLeadership(call)
			cancel()
		}
		delay := time.Second
		if claim != nil {
			delay = 100 * time.Millisecond
		}
		if !sleep.OrWake(ctx, delay, change) {
			return nil
		}
	}
}

func (dr *Drain) markLease(ctx context.Context, draining bool) {
	cmd := &wire.MetaCommand{Kind: wire.MetaDrainLease, ID: newID(), Incarnation: dr.o.Identity.Incarnation, Draining: draining}
	if _, err := dr.metadata.propose(ctx, cmd); err != nil && ctx.Err() != nil {
		dr.o.Log.WarnContext(ctx, "drain not recorded in the metadata", "draining", draining, "error", err)
	}
}

// ForStop hands over every table that another node can own, and returns when that is done or ctx
// ends. The node keeps serving requests.
func (dr *Drain) ForStop(ctx context.Context) {
	dr.claims.SetStopping(true)
	dr.Claim()
	if !dr.Formed() {
		return
	}
	mark, cancel := context.WithTimeout(ctx, markTimeout)
	dr.markLease(mark, true) // watchClaim retries
	cancel()
	for dr.placement.ownsMovable() {
		if !sleep.OrWake(ctx, 10*time.Millisecond, dr.changed.Wait()) {
			dr.o.Log.WarnContext(ctx, "tables were not handed over in time", "tables", dr.placement.Owned())
			break
		}
	}
	dr.metadata.transferLeadership(ctx)
}

// CancelStop undoes ForStop. The node takes tables again unless it is claimed.
func (dr *Drain) CancelStop() {
	dr.claims.SetStopping(false)
	dr.Claim()
}

// SetDiskFull records whether this node's disk is full. A full node hands its tables over and accepts no rows.
func (dr *Drain) SetDiskFull(full bool) {
	dr.peers.fullDisks.setOwn(full)
	dr.claims.SetDiskFull(full)
	dr.o.Host.SetDiskFull(full)
	dr.Claim()
	dr.changed.Fire()
}
