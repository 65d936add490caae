package listing

import (
	"slices"
	"strconv"
	"strings"

	"tidal/cmd/tidal/internal/console"
	"tidal/node/api"
	"tidal/node/kit/bytesize"
	"tidal/node/kit/phrase"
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

func replicaNodes(t api.Table) string {
	nodes := make([]string, 0, len(t.Replicas))
	for _, r := range t.Replicas {
		nodes = append(nodes, r.Node)
	}
	slices.Sort(nodes)
	return phrase.OrDash(strings.Join(nodes, ","))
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
