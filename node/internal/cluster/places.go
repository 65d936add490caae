package cluster

import (
	"sync"
	"time"

	"tidal/node/api"
	"tidal/node/internal/placement/place"
	"tidal/node/internal/state/meta"
)

// placeCache caches the places of all tables for one view.
type placeCache struct {
	mu       sync.Mutex
	view     *meta.View
	draining bool
	owners   map[api.TableID]string
	at       time.Time
	took     time.Duration
	version  uint64 // rises with each computation
}

// placeShare limits the computation of places to 1/placeShare of the time while tables are created or dropped.
const placeShare = 10

// get returns the places for a view, and their version. They may be slightly stale while many tables
// are created or dropped. A change of leases always takes effect immediately.
func (p *placeCache) get(v *meta.View, draining bool, owners func() map[api.TableID]string) (map[api.TableID]string, uint64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	now := time.Now()
	if p.view != nil && p.draining == draining {
		if p.view == v || (sameLeases(p.view, v) && now.Sub(p.at) < placeShare*p.took) {
			return p.owners, p.version
		}
	}
	p.owners = owners()
	p.version++
	p.view = v
	p.draining = draining
	p.at = now
	p.took = time.Since(now)
	return p.owners, p.version
}

// sameLeases reports whether two views share the same slice of leases.
func sameLeases(a, b *meta.View) bool {
	return len(a.Leases) == len(b.Leases) && (len(a.Leases) == 0 || &a.Leases[0] == &b.Leases[0])
}

// places returns each table's preferred owner, which is never this node while it drains. Callers
// must not modify the map.
func (pl *Placement) places() map[api.TableID]string {
	places, _ := pl.Places()
	return places
}

// Places returns each table's preferred owner in a read-only map, and a version that changes with it.
func (pl *Placement) Places() (map[api.TableID]string, uint64) {
	v := pl.View()
	draining := pl.draining.Load()
	return pl.cache.get(v, draining, func() map[api.TableID]string { return place.Owners(pl.candidates(v, draining)) })
}

func (pl *Placement) candidates(v *meta.View, draining bool) place.Input {
	in := place.Input{Tables: make([]place.Table, len(v.Tables))}
	for _, l := range v.Leases {
		leaving := l.Draining || (l.Incarnation.Node == pl.o.Node && draining)
		if !leaving {
			in.Nodes = append(in.Nodes, l.Incarnation.Node)
		}
	}
	n := 0
	for _, t := range v.Tables {
		n += len(t.Replicas)
	}
	all := make([]string, 0, n)
	for i, t := range v.Tables {
		from := len(all)
		for _, r := range t.Replicas {
			if r.Voter && !r.Leaving {
				all = append(all, r.Node)
			}
		}
		holders := all[from:len(all):len(all)]
		if zones := v.ZonesOf(t); zones != "" {
			holders = inBestZone(v, zones, holders, in.Nodes)
		}
		in.Tables[i] = place.Table{ID: t.ID, Holders: holders}
	}
	return in
}
