package status

import (
	"cmp"
	"slices"
	"strings"

	"tidal/cmd/tidal/internal/listing"
	"tidal/node/api"
)

// namedTables is the number of tables that the note on full disks names.
const namedTables = 3

// noteFullDisks names the largest tables on full disks, and the way to free their space.
func (a *app) noteFullDisks(s *api.Status) {
	full := map[string]bool{}
	for _, m := range s.Members {
		full[m.Node] = m.DiskFull
	}
	tables := slices.DeleteFunc(slices.Clone(s.Tables), func(t api.Table) bool {
		return !listing.HasDiskSize(t) || !slices.ContainsFunc(t.Replicas, func(r api.Replica) bool { return full[r.Node] })
	})
	if len(tables) == 0 {
		return
	}
	slices.SortStableFunc(tables, func(x, y api.Table) int { return cmp.Compare(*y.Usage.DiskBytes, *x.Usage.DiskBytes) })
	tables = tables[:min(len(tables), namedTables)]
	names := make([]string, len(tables))
	for i, t := range tables {
		names[i] = t.Name + " (" + listing.DiskSize(t) + ")"
	}
	remedy := "delete rows"
	i := slices.IndexFunc(tables, func(t api.Table) bool { return t.History != "" })
	if i >= 0 {
		remedy = "delete rows and free the history with `tidal tables compact " + tables[i].Name + "`"
	}
	if i >= 0 && listing.KeepsOnPurpose(&tables[i]) {
		remedy += " and `tidal tables history " + tables[i].Name + " --keep 0`"
	}
	a.Notef("the largest tables on full disks: %s; %s, drop a table, enlarge the disks or add nodes", strings.Join(names, ", "), remedy)
}
