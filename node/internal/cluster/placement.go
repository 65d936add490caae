package cluster

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"tidal/node/api"
	"tidal/node/kit/sleep"
)

// Delays between hand-overs.
const (
	moveCooldown   = 10 * time.Second       // minimum time between two hand-overs of a table by this node
	returnAfter    = time.Minute            // uptime that a failed node needs before it gets tables
	electionWindow = 2 * time.Second        // after an outage, in which the election that it caused may end
	drainCooldown  = 500 * time.Millisecond // replaces moveCooldown in a drain, so that two draining nodes do not bounce a table
)

// Placement hands owned tables to their places, and moves their replicas as the metadata records.
type Placement struct {
	*shared

	metadata *Metadata
	peers    *Peers

	cache placeCache
	waits moveWaits
	pins  pins // tables that operators have pinned

	mu struct {
		sync.Mutex
		moved    map[api.TableID]time.Time     // this node's last hand-over of each table
		outages  map[api.TableID]time.Time     // last outage of a table's place while this node owned the table
		returned map[api.Incarnation]time.Time // return of each node that had crashed
	}
}

// move hands owned tables to their places whenever leases or owners change.
func (pl *Placement) move(ctx context.Context) error {
	for {
		change := pl.changed.Wait()
		if pl.moveOnce(ctx) {
			change = nil // some may have failed: retry after the delay
		}
		delay := time.Second
		if pl.draining.Load() {
			delay = 20 * time.Millisecond
		}
		if !sleep.OrWake(ctx, delay, change) {
			return nil
		}
	}
}

// moveOnce hands over the owned tables whose place is elsewhere, and reports whether it tried any.
func (pl *Placement) moveOnce(ctx context.Context) bool {
	owned := pl.directory.Owned()
	chosen := time.Now()
	pinned := pl.pinned(owned, chosen)
	if len(owned) == 0 {
		return false
	}
	places := pl.places()
	crashed := pl.recentlyCrashed(time.Now())
	var g errgroup.Group
	g.SetLimit(64)
	tried := false
	for _, id := range owned {
		to := places[id]
		if to == "" || to == pl.o.Node {
			continue
		}
		unfit := pl.lostByOutage(id, to, time.Now()) || crashed[to] || pl.isSlow(to)
		if unfit && !pl.draining.Load() {
			to = pl.standIn(id, to, crashed)
		}
		stays := pinned[id] || pl.copying(id)
		if to == "" || !pl.mayMove(id) || (stays && !pl.draining.Load()) {
			continue
		}
		tried = true
		g.Go(func() error {
			pl.moveToPlace(ctx, id, to, chosen)
			return nil
		})
	}
	_ = g.Wait() // the functions return no errors
	return tried
}

// moveToPlace hands a table over, unless an operator has pinned it here since the move was chosen.
func (pl *Placement) moveToPlace(ctx context.Context, id api.TableID, place string, chosen time.Time) {
	if !pl.pins.leave(pinKey{id, pl.o.Node}, chosen) {
		return
	}
	defer pl.pins.left(id)
	pl.handOver(ctx, id, pl.quickest(id, place))
}

func (pl *Placement) isSlow(node string) bool {
	return pl.peers.backlogs.of(node) || pl.peers.detector.Sluggish(node, time.Now()) > 0
}

// standIn returns a fit holder in a better zone than this node's, for a table that cannot go to its place yet, or "".
func (pl *Placement) standIn(id api.TableID, place string, crashed map[string]bool) string {
	v := pl.View()
	zones := zonesOf(v, id)
	if zones == "" {
		return ""
	}
	own := zoneRank(v, zones, pl.o.Node)
	since := time.Now().Add(-pl.o.ReturnAfter)
	for _, node := range pl.holders(id) {
		unfit := node == place || crashed[node] || pl.isSlow(node) || pl.peers.detector.RecoveredSince(node, since)
		if !unfit && zoneRank(v, zones, node) < own {
			return node
		}
	}
	return ""
}

// quickest returns a table's place, unless another holder is less sluggish. A sluggish target may campaign after the
// hand-over has timed out, which deposes the owner.
func (pl *Placement) quickest(id api.TableID, place string) string {
	now := time.Now()
	return slices.MinFunc(append([]string{place}, pl.holders(id)...), func(a, b string) int {
		return cmp.Compare(pl.peers.detector.Sluggish(a, now), pl.peers.detector.Sluggish(b, now))
	})
}

// recentlyCrashed returns the nodes that returned from a crash less than ReturnAfter ago. They get no tables
// yet, because they may crash again.
func (pl *Placement) recentlyCrashed(now time.Time) map[string]bool {
	pl.mu.Lock()
	defer pl.mu.Unlock()
	since := map[api.Incarnation]time.Time{}
	out := map[string]bool{}
	for _, l := range pl.View().Leases {
		if !l.Crashed {
			continue
		}
		at, known := pl.mu.returned[l.Incarnation]
		if !known {
			at = now
		}
		since[l.Incarnation] = at
		if now.Sub(at) < pl.o.ReturnAfter {
			out[l.Incarnation.Node] = true
		}
	}
	pl.mu.returned = since
	return out
}

// lostByOutage reports whether an owned table's place was stalled or silent less than ReturnAfter ago. The table
// stays here meanwhile, because its load may have been the cause.
func (pl *Placement) lostByOutage(id api.TableID, place string, now time.Time) bool {
	recovered := pl.peers.detector.RecoveredSince(place, now.Add(-electionWindow))
	pl.mu.Lock()
	defer pl.mu.Unlock()
	if recovered {
		if pl.mu.outages == nil {
			pl.mu.outages = map[api.TableID]time.Time{}
		}
		pl.mu.outages[id] = now
	}
	return now.Sub(pl.mu.outages[id]) < pl.o.ReturnAfter
}

// mayMove reports whether the cooldown since this node last handed the table over has passed.
func (pl *Placement) mayMove(id api.TableID) bool {
	pl.mu.Lock()
	defer pl.mu.Unlock()
	at, moved := pl.mu.moved[id]
	delay := moveCooldown
	if pl.draining.Load() {
		delay = drainCooldown
	}
	return !moved || time.Since(at) >= delay
}

// handOver transfers a table to a node. During a drain it falls back to any other holder.
func (pl *Placement) handOver(ctx context.Context, id api.TableID, to string) {
	ctx, cancel := context.WithTimeout(ctx, 4*time.Second) // raft gives up after 1 s, or 3 s under overload
	defer cancel()
	err := pl.o.Tables.HandOver(ctx, id, to)
	if err != nil && pl.draining.Load() {
		for _, other := range pl.holders(id) {
			if other != to && err != nil {
				to = other
				err = pl.o.Tables.HandOver(ctx, id, to)
			}
		}
	}
	if err != nil {
		pl.o.Log.DebugContext(ctx, "table not handed over", "table_id", id.String(), "to", to, "error", err)
		return
	}
	pl.noteMoved(id)
	pl.o.Log.InfoContext(ctx, "table handed over", "table_id", id.String(), "to", to)
}

// noteMoved starts a table's cooldown.
func (pl *Placement) noteMoved(id api.TableID) {
	pl.mu.Lock()
	defer pl.mu.Unlock()
	pl.mu.moved[id] = time.Now()
}

// holders returns the other nodes with a live lease that hold a voter of a table, those of the better zones first.
func (pl *Placement) holders(id api.TableID) []string {
	v := pl.View()
	t, ok := v.Table(id)
	if !ok {
		return nil
	}
	var out []string
	for _, r := range t.Replicas {
		if l, live := v.Lease(r.Node); live && !l.Draining && r.Voter && !r.Leaving && r.Node != pl.o.Node && !pl.peers.IsQuarantined(id, r.Node) {
			out = append(out, r.Node)
		}
	}
	sortByZone(v, v.ZonesOf(t), out)
	return out
}

// ownsMovable reports whether this node owns a table that another could own.
func (pl *Placement) ownsMovable() bool {
	for _, id := range pl.directory.Owned() {
		if len(pl.holders(id)) > 0 {
			return true
		}
	}
	return false
}

// Owned returns the number of tables that this node owns.
func (pl *Placement) Owned() int { return len(pl.directory.Owned()) }

// forgetMove drops the time of a table's last hand-over.
func (pl *Placement) forgetMove(id api.TableID) {
	pl.mu.Lock()
	defer pl.mu.Unlock()
	delete(pl.mu.moved, id)
	delete(pl.mu.outages, id)
}
