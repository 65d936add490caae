package cluster

import (
	"cmp"
	"slices"
	"strings"

	"tidal/node/api"
	"tidal/node/internal/placement/place"
	"tidal/node/internal/state/meta"
)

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
