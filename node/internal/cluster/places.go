package cluster

import (
	"cmp"
	"slices"
	"strings"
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

// unlisted ranks below the zones of a table and those of the cluster.
const unlisted = 2 * api.MaxZones

// zoneRank returns the position of a node's zone in a list, or unlisted.
func zoneRank(v *meta.View, zones api.Zones, node string) int {
	if zones == "" {
		return unlisted
	}
	m, _ := v.Member(node)
	rank := 0
	for zone := range strings.SplitSeq(string(zones), ",") {
		if zone == m.Zone {
			return rank
		}
		rank++
	}
	return unlisted
}

// sortByZone moves the nodes of the better zones to the front.
func sortByZone(v *meta.View, zones api.Zones, nodes []string) {
	slices.SortStableFunc(nodes, func(a, b string) int { return cmp.Compare(zoneRank(v, zones, a), zoneRank(v, zones, b)) })
}

// inBestZone returns the serving holders of the first listed zone that has any, or else all serving holders. It reuses the
// slice of the holders.
func inBestZone(v *meta.View, zones api.Zones, holders, serving []string) []string {
	holders = slices.DeleteFunc(holders, func(node string) bool { return !slices.Contains(serving, node) })
	best := unlisted
	for _, node := range holders {
		best = min(best, zoneRank(v, zones, node))
	}
	return slices.DeleteFunc(holders, func(node string) bool { return zoneRank(v, zones, node) > best })
}

// zonesOf returns the zones that should own a table or lead the metadata.
func zonesOf(v *meta.View, group api.TableID) api.Zones {
	if t, found := v.Table(group); found {
		return v.ZonesOf(t)
	}
	return v.Defaults.PreferredZones
}

// Preference scores a voter of a group: the highest score campaigns first. It does not block.
func (sh *shared) Preference(group uint64, node string) uint64 {
	v := sh.View()
	id := api.TableID(group)
	score := place.Preference(id, node)
	zones := zonesOf(v, id)
	if zones == "" { // as in the releases without zones
		return score
	}
	zoneScore := uint64(unlisted - zoneRank(v, zones, node))
	return zoneScore<<56 | score>>8
}
