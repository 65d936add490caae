package cluster

import (
	"maps"
	"slices"
	"time"

	"tidal/node/api"
	"tidal/node/internal/format/wire"
	"tidal/node/internal/placement/owner"
	"tidal/node/internal/placement/ready"
	"tidal/node/internal/state/meta"
	"tidal/node/kit/defects"
)

// updateLatches advances the readiness latches, and reports whether all are set. Only maintain calls
// it, so readiness does not depend on being probed.
func (rp *Replicas) updateLatches() bool {
	all := rp.metadata.updateLatch()
	rp.mu.Lock()
	defer rp.mu.Unlock()
	for id := range rp.mu.behind {
		l, open := rp.o.Tables.Local(id)
		if !open {
			continue // maintain opens it
		}
		latch := rp.mu.latches[id]
		frontier := rp.frontierLocked(&l)
		latch.Heard(frontier)
		if l.State.Owns || (defects.On(rp.o.UnsetFrontier) && frontier == (ready.Frontier{})) {
			latch.Lead()
		}
		if latch.Applied(l.Applied) && !rp.unpromoted(id) {
			delete(rp.mu.behind, id)
		}
	}
	// The view now contains all applied metadata. On a new member it may list tables that are not open yet.
	all = all && len(rp.mu.behind) == 0 && rp.reconciled.Load() == rp.View()
	if all && rp.lease.granted() && !rp.mu.caughtUp {
		rp.mu.caughtUp = true
		rp.o.Log.Info("all replicas have caught up", "tables", len(rp.mu.latches), "since_last_applied", rp.sinceApplied())
	}
	return all
}

// unpromoted reports whether a table still counts the voter on this node's lost disk. The node must not
// be ready then, because an orchestrator would stop the next one. A promotion that waits for
// another node does not count: that node may be waiting for this one to be ready.
func (rp *Replicas) unpromoted(id api.TableID) bool {
	v := rp.View()
	t, exists := v.Table(id)
	return exists && rp.placement.learnersLive(t) &&
		slices.ContainsFunc(t.Replicas, func(r wire.Replica) bool { return r.Node == rp.o.Node && r.Voter && v.Lost(r) })
}

// frontierLocked returns the latest frontier from a table's owner. It returns zero until this node
// has its lease, because an earlier frontier may be stale by then.
func (rp *Replicas) frontierLocked(l *owner.Local) ready.Frontier {
	f := rp.directory.Announcement(l.ID).Frontier
	if !rp.lease.granted() || defects.On(rp.o.NoFrontier) || f.Index == 0 {
		return ready.Frontier{}
	}
	f.Index = max(f.Index, l.Frontier) // raft heartbeats update it, the directory gets it only once
	return f
}

// sinceApplied returns how long ago a replica here last applied anything.
func (rp *Replicas) sinceApplied() time.Duration {
	last := rp.metadata.gauge.Moved.Load()
	for _, l := range rp.o.Tables.All() {
		last = max(last, int64(l.Moved))
	}
	return rp.o.Host.Clock() - time.Duration(last)
}

// expect starts tracking a newly opened replica until it has caught up.
func (rp *Replicas) expect(id api.TableID) {
	rp.mu.Lock()
	defer rp.mu.Unlock()
	rp.mu.latches[id] = &ready.Latch{}
	rp.mu.behind[id] = true
}

// forget drops the tracking state of a table.
func (rp *Replicas) forget(id api.TableID) {
	rp.mu.Lock()
	defer rp.mu.Unlock()
	delete(rp.mu.latches, id)
	delete(rp.mu.behind, id)
	rp.placement.forgetMove(id)
}

// behind returns the tables whose replicas here have not caught up yet.
func (rp *Replicas) behind() []api.TableID {
	rp.mu.Lock()
	defer rp.mu.Unlock()
	return slices.Sorted(maps.Keys(rp.mu.behind))
}

// Ready fills in the cluster's part of the readiness input.
func (rp *Replicas) Ready(in *ready.Input) {
	rp.metadata.fillReady(in)
	v := rp.View() // after the latch, so that the view of a caught-up replica lists all tables
	in.Formed = rp.Formed()
	in.Members, in.Voters = countHeard(v.Members, append(rp.peers.contacts(), rp.o.Node))
	in.Leased = rp.lease.Held()
	in.Draining = rp.drain.claims.Requested(time.Now())
	rp.mu.Lock()
	defer rp.mu.Unlock()
	if rp.mu.caughtUp {
		return
	}
	open := rp.o.Tables.All()
	unheard := rp.directory.Unreported(v.Leases)
	delete(unheard, rp.o.Node)
	in.Tables = rp.unopenedLocked(v, open)
	for _, l := range open {
		if rp.addedLaterLocked(l.ID) {
			continue
		}
		r := ready.Replica{Table: l.Name, Applied: l.Applied, Unpromoted: rp.unpromoted(l.ID)}
		r.HasLeader = l.State.Lead != 0 || !rp.directory.Announcement(l.ID).By.IsZero() || mayLead(v, l.ID, unheard)
		if t, exists := v.Table(l.ID); exists && r.Unpromoted && v.NoQuorum(t) == "" {
			r.HasLeader = true // it is between two owners
		}
		if latch := rp.mu.latches[l.ID]; latch != nil {
			r.Latch = *latch
		}
		r.Snapshot, r.Receives = rp.o.Receiving(uint64(l.ID))
		in.Tables = append(in.Tables, r)
	}
	if rp.mu.firstReady == nil && in.Leased && ready.CaughtUp(in) {
		rp.mu.firstReady = v
	}
}

// addedLaterLocked reports whether the node got its replica of a table after it was first ready. Such
// a replica does not affect readiness. Otherwise creating a table would make all nodes unready at once.
func (rp *Replicas) addedLaterLocked(id api.TableID) bool {
	if rp.mu.firstReady == nil {
		return false
	}
	_, held := ownReplicaOf(rp.mu.firstReady, id, rp.o.Node)
	return !held
}

// countHeard counts the members and the metadata's voters, and those of each that are among the contacts.
// Retired members shut down before they are forgotten, so they do not count.
func countHeard(members []wire.Member, contacts []string) (all, voters ready.Contact) {
	count := func(c *ready.Contact, node string) {
		c.Total++
		if slices.Contains(contacts, node) {
			c.Heard++
		}
	}
	for _, m := range members {
		if !m.Retired {
			count(&all, m.Node)
		}
		if m.Voter {
			count(&voters, m.Node)
		}
	}
	return all, voters
}

// mayLead reports whether any of the nodes holds a voter of a table.
func mayLead(v *meta.View, id api.TableID, nodes map[string]bool) bool {
	t, exists := v.Table(id)
	return exists && slices.ContainsFunc(t.Replicas, func(r wire.Replica) bool { return r.Voter && nodes[r.Node] })
}

// unopenedLocked returns the replicas that affect readiness and are not open yet.
func (rp *Replicas) unopenedLocked(v *meta.View, open []owner.Local) []ready.Replica {
	here := make(map[api.TableID]bool, len(open))
	for i := range open {
		here[open[i].ID] = true
	}
	var out []ready.Replica
	for _, t := range v.Tables {
		if r, holds := t.Replica(rp.o.Node); holds && !v.Lost(r) && !here[t.ID] && !rp.addedLaterLocked(t.ID) {
			out = append(out, ready.Replica{Table: t.Name, HasLeader: true})
		}
	}
	return out
}
