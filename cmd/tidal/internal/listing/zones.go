package listing

import (
	"cmp"
	"slices"
	"strings"

	"tidal/cmd/tidal/internal/console"
	"tidal/node/api"
	"tidal/node/kit/phrase"
)

// NoteFarTables warns of the tables whose owner is in none of their own zones, or else of the cluster's. ownerOf returns a
// table's present or coming owner.
func NoteFarTables(a console.App, members []api.Member, tables []api.Table, ownerOf func(api.Table) string) {
	if names, hint := FarTables(members, tables, ownerOf); len(names) > 0 {
		a.Notef("warning: these tables are owned outside their preferred zones: %s", phrase.FirstFew(names))
		a.Notef("hint: %s", hint)
	}
}

// FarTables returns the tables of which NoteFarTables warns, and a hint for the first of them.
func FarTables(members []api.Member, tables []api.Table, ownerOf func(api.Table) string) (names []string, hint string) {
	zoneOf := map[string]string{}
	for _, m := range members {
		zoneOf[m.Node] = m.Zone
	}
	for _, t := range tables {
		wanted := cmp.Or(t.PreferredZones, t.ZonesInForce)
		if ownerOf(t) == "" || !wanted.Excludes(zoneOf[ownerOf(t)]) {
			continue
		}
		names = append(names, t.Name)
		if hint == "" {
			hint = farTableHint(&t, wanted.List(), members)
		}
	}
	return names, hint
}

func farTableHint(t *api.Table, wanted []string, members []api.Member) string {
	zones := "zone " + strings.Join(wanted, " or ")
	var near []string
	for _, m := range members {
		if slices.Contains(wanted, m.Zone) {
			near = append(near, m.Node)
		}
	}
	switch {
	case len(near) == 0 && t.PreferredZones == "":
		return "no node is in " + zones + "; `tidal cluster prefer` changes the list"
	case len(near) == 0:
		return "no node is in " + zones + "; `tidal tables prefer " + t.Name + "` changes the list"
	case !slices.ContainsFunc(t.Replicas, func(r api.Replica) bool { return slices.Contains(near, r.Node) }):
		return "table " + t.Name + " has no replica in " + zones + "; `tidal tables move` can bring a replica to node " + near[0]
	}
	return "table " + t.Name + " returns when its replica in " + zones + " serves; after a crash, a minute later"
}
