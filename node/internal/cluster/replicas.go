package cluster

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"tidal/node/api"
	"tidal/node/internal/format/apierr"
	"tidal/node/internal/format/wire"
	"tidal/node/internal/placement/ready"
	"tidal/node/internal/raft/rafthost"
	"tidal/node/internal/state/meta"
	"tidal/node/kit/sleep"
)

// Replicas opens and drops this node's replicas of tables, and tracks whether they have caught up.
type Replicas struct {
	*shared

	drain     *Drain
	lease     *Lease
	metadata  *Metadata
	peers     *Peers
	placement *Placement

	reconciled atomic.Pointer[meta.View] // the view whose tables are open; only Open and maintain write it

	mu struct {
		sync.Mutex
		latches  map[api.TableID]*ready.Latch
		behind   map[api.TableID]bool // tables whose latch is not set
		caughtUp bool                 // all replicas have caught up once in this run
		// firstReady is the view with which the node first reported that it had caught up, or nil.
		// That can be before caughtUp: maintain runs later, and also waits for leaderless tables.
		firstReady *meta.View
	}
}

// sweep removes obsolete replicas that a crash left behind. A table's record reaches the disk before
// its replica, so a replica without a matching record cannot be a new one.
func (rp *Replicas) sweep(ctx context.Context, v *meta.View) error {
	groups, err := rp.o.DB.Groups()
	if err != nil {
		return err
	}
	for _, g := range groups {
		id := api.TableID(g)
		if id == api.MetaGroup {
			continue
		}
		if own, holds := ownReplicaOf(v, id, rp.o.Node); holds {
			stored, err := rp.o.Host.Stored(ctx, g)
			if err != nil {
				return fmt.Errorf("look for the replica of table %s: %w", id, err)
			}
			if stored == own {
				continue
			}
		}
		if err := rp.o.Host.Remove(ctx, g); err != nil {
			return fmt.Errorf("remove what is left of table %s: %w", id, err)
		}
	}
	return nil
}

// ownReplicaOf returns the raft id of the replica of a table that is assigned to a node.
func ownReplicaOf(v *meta.View, id api.TableID, node string) (uint64, bool) {
	t, exists := v.Table(id)
	if !exists {
		return 0, false
	}
	r, holds := t.Replica(node)
	return r.ID, holds
}

// reconcile opens, updates and drops local replicas to match a view. The metadata is the only
// authority on their location.
func (rp *Replicas) reconcile(ctx context.Context, v *meta.View) error {
	before := rp.reconciled.Load()
	if v == before {
		return nil
	}
	if before == nil {
		before = &meta.View{}
	}
	err := meta.EachChange(before, v, func(was, is *wire.Table) error {
		if is == nil {
			return rp.close(ctx, was)
		}
		own, holds := is.Replica(rp.o.Node)
		l, open := rp.o.Tables.Local(is.ID)
		switch {
		case open && holds && own.ID == l.State.Replica:
			return rp.o.Tables.Update(is)
		case open:
			// A new replica of the table must not inherit the old one's readiness.
			if err := rp.close(ctx, is); err != nil {
				return err
			}
		}
		// A replica older than this disk's admission was on an earlier disk. Opened empty under
		// its id, it would vote without the entries that it acknowledged.
		if !holds || own.ID < rp.boot.Replica() {
			return nil
		}
		if err := rp.o.Tables.Open(ctx, is); err != nil {
			return err
		}
		rp.expect(is.ID)
		return nil
	})
	if err != nil {
		return ignoreTransient(ctx, err)
	}
	rp.reconciled.Store(v)
	return nil
}

// AwaitReconciled returns once the local replicas match the current view, or a later one.
func (rp *Replicas) AwaitReconciled(ctx context.Context) error {
	for v := rp.View(); ; {
		if done := rp.reconciled.Load(); done == v || done == rp.View() {
			return nil
		}
		if !sleep.For(ctx, 5*time.Millisecond) {
			return apierr.NotReady("node %s has not updated its replicas in time", rp.o.Node)
		}
	}
}

// close drops the replica of a table that does not belong here any more.
func (rp *Replicas) close(ctx context.Context, t *wire.Table) error {
	rp.forget(t.ID)
	if _, open := rp.o.Tables.Local(t.ID); !open {
		return nil
	}
	if err := rp.o.Tables.Drop(ctx, t.ID); err != nil {
		return err
	}
	rp.o.Log.InfoContext(ctx, "replica dropped", "table", t.Name, "table_id", t.ID.String())
	return nil
}

// ignoreTransient ignores errors caused by shutdown or by a busy host: maintain retries.
func ignoreTransient(ctx context.Context, err error) error {
	if ctx.Err() != nil || errors.Is(err, rafthost.ErrBusy) {
		return nil //nolint:nilerr // see above
	}
	return fmt.Errorf("update the local replicas: %w", err)
}

// campaign starts elections in new tables whose place is this node, to save the election timeout. It
// reports whether there were any.
func (rp *Replicas) campaign() bool {
	var places map[api.TableID]string
	found := false
	for _, id := range rp.behind() {
		l, open := rp.o.Tables.Local(id)
		if !open || l.State.Term != 0 || l.State.Lead != 0 {
			continue
		}
		if places == nil {
			places = rp.placement.places()
		}
		if places[l.ID] == rp.o.Node {
			rp.o.Host.Campaign(uint64(l.ID))
			found = true
		}
	}
	return found
}
