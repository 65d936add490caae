package view

import (
	"math"
	"slices"
	"strconv"
	"strings"

	"tidal/cmd/tidal/internal/shell"
	"tidal/node/api"
)

// AllTables is the query for every table.
func AllTables() api.TableQuery { return api.TableQuery{Limit: math.MaxInt} }

// WriteTables prints tables, with their states and sizes on disk if these are known, and their history if any has one.
func WriteTables(a shell.App, tables []api.Table) error {
	headings := []string{"TABLE", "OWNER", "PLACE", "TERM", "REPLICAS"}
	states := slices.ContainsFunc(tables, func(t api.Table) bool { return t.State != "" })
	if states {
		headings = slices.Insert(headings, 1, "STATE")
	}
	histories := slices.ContainsFunc(tables, func(t api.Table) bool { return t.History != "" })
	if histories {
		headings = append(headings, "HISTORY")
	}
	sizes := slices.ContainsFunc(tables, HasDiskSize)
	if sizes {
		headings = append(headings, "SIZE")
	}
	readOnly := slices.ContainsFunc(tables, func(t api.Table) bool { return t.ReadOnly })
	if readOnly {
		headings = append(headings, "READ-ONLY")
	}
	limits := slices.ContainsFunc(tables, func(t api.Table) bool { return t.InForce.Size > 0 })
	if limits {
		headings = append(headings, "SIZE-LIMIT")
	}
	keeps := slices.ContainsFunc(tables, func(t api.Table) bool { return keepOf(t) > 0 })
	if keeps {
		headings = append(headings, "KEEP")
	}
	rows := make([][]string, 0, len(tables))
	for _, t := range tables {
		nodes := make([]string, 0, len(t.Replicas))
		for _, r := range t.Replicas {
			nodes = append(nodes, r.Node)
		}
		slices.Sort(nodes)
		row := []string{t.Name, shell.OrDash(t.Owner), shell.OrDash(t.Place), strconv.FormatUint(t.Term, 10), shell.OrDash(strings.Join(nodes, ","))}
		if states {
			row = slices.Insert(row, 1, shell.OrDash(string(t.State)))
		}
		if histories {
			row = append(row, shell.OrDash(string(t.History)))
		}
		if sizes {
			row = append(row, DiskSize(t))
		}
		if readOnly {
			row = append(row, strconv.FormatBool(t.ReadOnly))
		}
		if limits {
			row = append(row, SizeLimit(t))
		}
		if keeps {
			row = append(row, Keep(keepOf(t)))
		}
		rows = append(rows, row)
	}
	return a.WriteTable(headings, rows)
}

// keepOf is 0 for a table without history, whatever the cluster's default.
func keepOf(t api.Table) int {
	if t.History == "" {
		return 0
	}
	return t.InForce.Keep
}

// HasDiskSize reports whether a table's owner has told its size on disk.
func HasDiskSize(t api.Table) bool { return t.Usage != nil && t.Usage.DiskBytes != nil }

// DiskSize returns a table's size on disk, or a dash.
func DiskSize(t api.Table) string {
	if !HasDiskSize(t) {
		return "-"
	}
	return shell.ByteSize(int64(*t.Usage.DiskBytes))
}
