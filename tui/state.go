package tui

import (
	"slices"
	"time"

	"tidal/node/api"
)

// view identifies a screen.
type view uint8

const (
	viewNodes view = iota
	viewTables
	viewEvents
	viewRolls
	viewProblems
	viewClients
	viewNode    // one node
	viewTable   // one table
	viewRows    // the rows of a table
	viewChanges // the changes of a table
	viewRow     // one row or change
)

// lists is the number of list views.
const lists = 6

// viewState holds everything that determines the screen's content, and derives the rows and the
// selection from it.
type viewState struct {
	o   Options
	th  theme
	now func() time.Time

	p            Picture
	frozen       bool
	w, h         int
	view         view
	back         []view // navigation stack for Escape
	nodes        list
	tables       list
	events       list
	rolls        list
	problems     list
	clients      list
	node         string      // the node that viewNode shows
	table        api.TableID // the table that viewTable shows
	browser      browser
	showActivity bool // the list of tables includes the activityColumns

	detailTop int // scroll position of a detail view

	input       *input
	dialog      *dialog
	help        bool
	helpScroll  int // scroll position of the help
	notice      notice
	scalesFixed bool       // the chart scales are fixed
	scales      [2]float64 // fixed maxima of the write rate and latency charts
}

// notice is a temporary message in the footer.
type notice struct {
	text  string
	bad   bool
	until time.Time
}

// input is the filter field while the user is typing. The field was holds the previous filter,
// which Escape restores.
type input struct{ text, was string }

// query returns the query that fetches the tables on the screen, and some more above and below them.
func (vs *viewState) query(height int) api.TableQuery {
	if vs.view == viewProblems {
		return api.TableQuery{Sort: worstFirst, Limit: problemTables}
	}
	q := api.TableQuery{Sort: vs.tables.sort, Filter: vs.tables.filter}
	height = max(height, 1)
	q.Offset = max(0, vs.tables.top-height/2)
	q.Limit = min(2*height, api.MaxWindow)
	if vs.currentTab() != viewTables {
		q.Offset, q.Limit = 0, 0
	}
	follow := vs.tables.key
	if vs.view == viewTable || slices.Contains(vs.back, viewTable) {
		follow = vs.table.String()
		q.Limit = max(q.Limit, 1)
	}
	if follow != "" && q.Limit > 0 {
		var id api.TableID
		if id.UnmarshalText([]byte(follow)) == nil {
			q.Follow = &id
		}
	}
	return q
}

func (vs *viewState) matched() int {
	if vs.p.Status == nil || vs.p.Status.Window == nil {
		return 0
	}
	return vs.p.Status.Window.Matched
}

// tableIndex returns a table's index in the whole list, or -1 if the table is not in the part that
// is loaded.
func (vs *viewState) tableIndex(key string) int {
	if vs.p.Status == nil || vs.p.Status.Window == nil {
		return -1
	}
	i := slices.IndexFunc(vs.p.Status.Tables, func(t api.Table) bool { return t.ID.String() == key })
	if i < 0 {
		return -1
	}
	return vs.p.Status.Window.Offset + i
}

// tableAt returns the table at index i of the whole list, or nil if that table is not loaded.
func (vs *viewState) tableAt(i int) *api.Table {
	if vs.p.Status == nil || vs.p.Status.Window == nil {
		return nil
	}
	n := i - vs.p.Status.Window.Offset
	if n < 0 || n >= len(vs.p.Status.Tables) {
		return nil
	}
	return &vs.p.Status.Tables[n]
}

func (vs *viewState) tableKey(i int) string {
	if t := vs.tableAt(i); t != nil {
		return t.ID.String()
	}
	return ""
}

// nodeRows returns the rows of the list of nodes, filtered and sorted.
func (vs *viewState) nodeRows() []nodeRow {
	rows, err := sortNodes(vs.p.nodes(&vs.th), vs.nodeFields(), vs.nodes.sort, vs.nodes.filter)
	if err != nil {
		vs.nodes.filter = "" // cannot happen: typeFilter validated it
	}
	return rows
}

// eventRows returns the events, filtered, the newest first.
func (vs *viewState) eventRows() []api.Event {
	f, err := api.ParseFilter(vs.events.filter, eventFields())
	if err != nil {
		vs.events.filter = ""
	}
	out := make([]api.Event, 0, len(vs.p.Events))
	for _, e := range slices.Backward(vs.p.Events) {
		if f.Empty() || f.Match(sentence(&e), eventField(&e)) {
			out = append(out, e)
		}
	}
	return out
}

// list returns the list of the view, nil if it has none.
func (vs *viewState) list() *list {
	switch vs.view {
	case viewNodes:
		return &vs.nodes
	case viewTables:
		return &vs.tables
	case viewEvents:
		return &vs.events
	case viewRolls:
		return &vs.rolls
	case viewProblems:
		return &vs.problems
	case viewClients:
		return &vs.clients
	case viewRows, viewChanges:
		return &vs.browser.list
	case viewNode, viewTable, viewRow:
	}
	return nil
}

// rows returns the current list's length and a function that returns a row's key.
func (vs *viewState) rows() (int, func(int) string) {
	switch vs.view {
	case viewNodes:
		rows := vs.nodeRows()
		return len(rows), func(i int) string { return rows[i].id }
	case viewTables:
		return vs.matched(), vs.tableKey
	case viewEvents:
		rows := vs.eventRows()
		return len(rows), func(i int) string { return rows[i].ID }
	case viewRolls:
		return len(vs.p.Rolls), vs.rollKey
	case viewProblems:
		rows := vs.problemRows()
		return len(rows), func(i int) string { return rows[i].key }
	case viewClients:
		rows := vs.clientRows()
		return len(rows), func(i int) string { return clientKey(&rows[i]) }
	case viewRows, viewChanges:
		all := vs.entries()
		return len(all), func(i int) string { return all[i].id() }
	case viewNode, viewTable, viewRow:
	}
	return 0, func(int) string { return "" }
}

// selectedNode returns the node under the cursor, or the node whose detail view is open. It returns
// nil if there is neither.
func (vs *viewState) selectedNode() *nodeRow {
	rows := vs.p.nodes(&vs.th)
	want := vs.node
	if vs.view != viewNode {
		if vs.view != viewNodes {
			return nil
		}
		rows = vs.nodeRows()
		if vs.nodes.index < len(rows) {
			want = rows[vs.nodes.index].id
		}
	}
	for i := range rows {
		if rows[i].id == want {
			return &rows[i]
		}
	}
	return nil
}

// selectedTable returns the table under the cursor, or the table whose detail view is open. It
// returns nil if there is neither.
func (vs *viewState) selectedTable() *api.Table {
	switch vs.view {
	case viewTable:
		return vs.tableAt(vs.tableIndex(vs.table.String()))
	case viewTables:
		return vs.tableAt(vs.tables.index)
	case viewNodes, viewEvents, viewRolls, viewProblems, viewClients, viewNode, viewRows, viewChanges, viewRow:
	}
	return nil
}

func (vs *viewState) page() int {
	if l := vs.list(); l != nil {
		return l.height
	}
	return 1
}

// sortable returns the sort columns of the current view.
func (vs *viewState) sortable() []string {
	switch vs.view {
	case viewNodes:
		return vs.nodeFields()
	case viewTables:
		return api.TableColumns()
	case viewClients:
		return api.TrafficColumns()
	case viewEvents, viewRolls, viewProblems, viewNode, viewTable, viewRows, viewChanges, viewRow:
	}
	return nil
}

// currentTab returns the top-level list to which the current view belongs.
func (vs *viewState) currentTab() view {
	switch vs.view {
	case viewNode:
		return viewNodes
	case viewTable, viewRows, viewChanges, viewRow:
		return viewTables
	case viewNodes, viewTables, viewEvents, viewRolls, viewProblems, viewClients:
	}
	return vs.view
}

func eventFields() []string { return []string{"kind", "node", "member", "table", "why", "client"} }

func eventField(e *api.Event) func(string) api.Field {
	return func(name string) api.Field {
		switch name {
		case "kind":
			return api.NoNumber(string(e.Kind))
		case "node":
			return api.NoNumber(e.Node)
		case "member":
			return api.NoNumber(e.Member)
		case "client":
			return api.NoNumber(e.Client)
		case "table":
			f := api.NoNumber("")
			f.Any = append([]string{}, e.Tables...)
			return f
		}
		return api.NoNumber(e.Why)
	}
}
