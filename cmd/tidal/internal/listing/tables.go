package listing

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"tidal/cmd/tidal/internal/console"
	"tidal/node/api"
	"tidal/node/kit/bytesize"
	"tidal/node/kit/fault"
	"tidal/node/kit/phrase"
	"tidal/node/kit/plural"
)

// tableColumn is a column of the list of tables.
type tableColumn struct {
	heading string
	cell    func(api.Table) string
	needed  func(api.Table) bool // the column is shown if any table needs it; nil: always
}

func tableColumns() []tableColumn {
	return []tableColumn{
		{"TABLE", func(t api.Table) string { return t.Name }, nil},
		{"STATE", func(t api.Table) string { return phrase.OrDash(string(t.State)) }, func(t api.Table) bool { return t.State != "" }},
		{"OWNER", func(t api.Table) string { return phrase.OrDash(t.Owner) }, nil},
		{"PLACE", func(t api.Table) string { return phrase.OrDash(t.Place) }, nil},
		{"ZONES", func(t api.Table) string { return phrase.OrDash(string(t.ZonesInForce)) }, func(t api.Table) bool { return t.ZonesInForce != "" }},
		{"TERM", func(t api.Table) string { return strconv.FormatUint(t.Term, 10) }, nil},
		{"REPLICAS", replicaNodes, nil},
		{"HISTORY", func(t api.Table) string { return phrase.OrDash(string(t.History)) }, func(t api.Table) bool { return t.History != "" }},
		{"SIZE", DiskSize, HasDiskSize},
		{"READ-ONLY", func(t api.Table) string { return strconv.FormatBool(t.ReadOnly) }, func(t api.Table) bool { return t.ReadOnly }},
		{"SIZE-LIMIT", SizeLimit, func(t api.Table) bool { return t.InForce.Size > 0 }},
		{"KEEP", func(t api.Table) string { return Keep(keepOf(t)) }, func(t api.Table) bool { return KeepsOnPurpose(&t) }},
	}
}

// WriteTables prints tables, with their states and sizes on disk if these are known, and their settings if any has one.
func WriteTables(a console.App, tables []api.Table) error {
	var headings []string
	rows := make([][]string, len(tables))
	for _, column := range tableColumns() {
		if column.needed != nil && !slices.ContainsFunc(tables, column.needed) {
			continue
		}
		headings = append(headings, column.heading)
		for i, t := range tables {
			rows[i] = append(rows[i], column.cell(t))
		}
	}
	return a.WriteTable(headings, rows, "TERM", "PLACE", "KEEP", "ZONES", "SIZE-LIMIT", "HISTORY", "SIZE", "REPLICAS", "READ-ONLY")
}

// replicaNodes names a node once, although a node with a new disk has two replicas until the old one is removed.
func replicaNodes(t api.Table) string {
	nodes := make([]string, 0, len(t.Replicas))
	for _, r := range t.Replicas {
		nodes = append(nodes, r.Node)
	}
	slices.Sort(nodes)
	return phrase.OrDash(strings.Join(slices.Compact(nodes), ","))
}

// keepOf is 0 for a table without history, whatever the cluster's default.
func keepOf(t api.Table) int {
	if t.History == "" {
		return 0
	}
	return t.InForce.Keep
}

// KeepsOnPurpose reports whether an operator has told a table how long to keep compacted revisions. A default of the cluster
// that equals the table's retention does not show here.
func KeepsOnPurpose(t *api.Table) bool {
	keep := keepOf(*t)
	return keep > 0 && (t.Limits.Keep > 0 || keep != t.History.DefaultKeep())
}

// HasDiskSize reports whether a table's owner has told its size on disk.
func HasDiskSize(t api.Table) bool { return t.Usage != nil && t.Usage.DiskBytes != nil }

// DiskSize returns a table's size on disk, or a dash.
func DiskSize(t api.Table) string {
	if !HasDiskSize(t) {
		return "-"
	}
	return bytesize.Text(int64(*t.Usage.DiskBytes))
}

// WriteLimits prints the limits that hold for a table, and whether each is its own.
func WriteLimits(a console.App, t *api.Table) error {
	size := func(bytes int) string { return bytesize.Text(int64(bytes)) }
	perSecond := func(n int) string { return strconv.Itoa(n) + "/s" }
	var rows [][]string
	for _, limit := range []struct {
		name       string
		own, holds int
		text       func(int) string
	}{
		{"size", t.Limits.Size, t.InForce.Size, size},
		{"writes", t.Limits.Writes, t.InForce.Writes, perSecond},
		{"reads", t.Limits.Reads, t.InForce.Reads, perSecond},
		{"txn-ops", t.Limits.TxnOps, cmp.Or(t.InForce.TxnOps, api.DefaultTxnOps), strconv.Itoa},
		{"request-size", t.Limits.RequestBytes, cmp.Or(t.InForce.RequestBytes, api.DefaultRequestBytes), size},
		{"keep", t.Limits.Keep, t.InForce.Keep, Keep},
	} {
		row := []string{limit.name, "none", "default"}
		if limit.holds > 0 {
			row[1] = limit.text(limit.holds)
		}
		if limit.own != 0 {
			row[2] = "table"
		}
		rows = append(rows, row)
	}
	if t.Usage != nil && t.Usage.Used != nil {
		rows[0][1] = SizeLimit(*t)
	}
	return a.WriteTable([]string{"LIMIT", "VALUE", "SET BY"}, rows)
}

// SizeLimit returns a table's size limit with the share that it uses, or a dash.
func SizeLimit(t api.Table) string {
	if t.InForce.Size == 0 {
		return "-"
	}
	limit := bytesize.Text(int64(t.InForce.Size))
	switch {
	case t.Usage == nil || t.Usage.Used == nil:
		return limit
	case t.Usage.Full:
		return limit + ", full"
	}
	return fmt.Sprintf("%s, %d%% used", limit, 100**t.Usage.Used/uint64(t.InForce.Size))
}

// Unconfirmed returns the error of a change that some nodes may not enforce yet, or nil without such nodes.
func Unconfirmed(nodes []string) error {
	if len(nodes) == 0 {
		return nil
	}
	err := fmt.Errorf("the change is stored, and %s did not confirm it: %s", plural.Count(len(nodes), "node"), strings.Join(nodes, ", "))
	return fault.WithHint(fault.WithCode(fault.NotReady, err), "a node enforces it once it has caught up with the metadata; repeat the command to ask again")
}

// Keep returns the time for which a table keeps compacted revisions, or a dash.
func Keep(seconds int) string {
	if seconds == 0 {
		return "-"
	}
	return string(api.HistoryOf(time.Duration(seconds) * time.Second))
}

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
