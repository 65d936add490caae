package api

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"tidal/node/kit/clip"
)

// MaxWindow is the maximum number of tables in a window.
const MaxWindow = 1000

// TableState is a table's condition in one word.
type TableState string

// The states, from the best to the worst.
const (
	TableServing  TableState = "serving"   // owned, at its place, all replicas live
	TableMoving   TableState = "moving"    // owned, and the ownership or a replica is moving
	TableClosed   TableState = "closed"    // owned with all replicas live, and closed to clients until an import or a restore has finished
	TableDegraded TableState = "degraded"  // owned, and a replica is not live
	TableUnsure   TableState = "unsure"    // the owner has a lease, but the answering node gets no heartbeats from it
	TableNoOwner  TableState = "no-owner"  // a quorum is live, but there is no owner
	TableNoQuorum TableState = "no-quorum" // too few live replicas to elect an owner
)

// TableStates returns the states, from the best to the worst.
func TableStates() []TableState {
	return []TableState{TableServing, TableMoving, TableClosed, TableDegraded, TableUnsure, TableNoOwner, TableNoQuorum}
}

// Rank orders states; the worst is the highest.
func (s TableState) Rank() int {
	for i, x := range TableStates() {
		if x == s {
			return i
		}
	}
	return -1
}

// Broken reports whether the state is a fault. A moving table is not broken.
func (s TableState) Broken() bool { return s.Rank() >= TableClosed.Rank() }

// TableFields returns the fields that a filter of tables can use beside the name.
func TableFields() []string { return append(TableColumns()[1:], "node") }

// TableColumns returns the sort keys of a window. A leading minus reverses the order.
//
// Deprecated: internal to tidal.
func TableColumns() []string {
	return []string{
		"name", "state", "owner", "place", "term", "frontier", "lag", "writes", "p99", "reads", "rows", "size", "replicas", "id",
		"revision", "watches", "behind", "leases", "locks", "waiters",
	}
}

// TableQuery selects the tables of GET /cluster/status.
type TableQuery struct {
	Sort   string   // one of TableColumns; "" is name
	Filter string   // see ParseFilter
	Offset int      // index of the first table
	Limit  int      // maximum number of tables; 0 returns only the counts
	Follow *TableID // move the window as little as needed to have this table in it
}

// Window describes the page of tables in a status, with totals over all tables.
type Window struct {
	Offset  int                `json:"offset"`  // of the first table shown, among those that match
	Matched int                `json:"matched"` // number of tables that match the filter
	Total   int                `json:"total"`
	States  map[TableState]int `json:"states"` // all tables, by state
	Nodes   map[string]Load    `json:"nodes"`
	MaxLag  *int64             `json:"max_lag,omitempty"` // largest lag of any replica, in entries; absent if unknown
	// Unknown is the number of replicas with an unknown position.
	Unknown int      `json:"lags_unknown"`
	Writes  *float64 `json:"writes_per_second,omitempty"`
	// Broken names up to NamedTables tables of each broken state, whatever the query selects.
	Broken map[TableState][]string `json:"broken,omitempty"`
	// Full counts the tables that are at their size limits, and FullTables names up to NamedTables of them.
	Full       int      `json:"full,omitempty"`
	FullTables []string `json:"full_tables,omitempty"`
	// Tolerance is absent without tables.
	Tolerance *Tolerance `json:"tolerance,omitempty"`
	// Findings are the faults that the states of nodes and tables do not show. They name no table.
	Findings []Finding `json:"findings,omitempty"`
	// Misplaced counts over all tables, also those outside the window.
	Misplaced *Misplaced `json:"misplaced,omitempty"`
	// LagUndecided means that a voter lacks many entries, and that only a request 2 s later can tell whether it stays behind.
	LagUndecided bool `json:"lag_undecided,omitempty"`
}

// NamedTables is the number of tables that a finding names.
const NamedTables = 3

// Tolerance describes how close the tables are to refusing writes. A voter is usable if its node
// has a lease, sends heartbeats and has disk space.
type Tolerance struct {
	Failures int `json:"failures"`  // further node failures that every table survives; negative: writes have stopped
	AtRisk   int `json:"at_risk"`   // tables that have lost a voter and cannot lose another
	DiskFull int `json:"disk_full"` // tables that have a quorum, and refuse writes because disks are full
}

// Load is a node's share of the tables.
type Load struct {
	Owned int `json:"owned"`
	Held  int `json:"held"` // replicas
	// Lag is the number of entries that the node's slowest replica lacks; absent if unknown.
	Lag *int64 `json:"lag,omitempty"`
}

// SortKey splits Sort into a column and a direction.
func (q *TableQuery) SortKey() (column string, down bool, err error) {
	return ParseSort(q.Sort, TableColumns())
}

// ParseSort parses a column name. A leading minus means descending order, and "" the first column.
func ParseSort(text string, columns []string) (column string, down bool, err error) {
	column, down = strings.CutPrefix(text, "-")
	column = cmp.Or(column, columns[0])
	if slices.Contains(columns, column) {
		return column, down, nil
	}
	return "", false, &Error{
		Code:    CodeBadRequest,
		Message: fmt.Sprintf("cannot sort by %q: the columns are %s", clip.Input(column), strings.Join(columns, ", ")),
		Hint:    "a leading minus reverses the order, as in -lag",
	}
}
