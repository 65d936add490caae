package tui

import (
	"cmp"
	"fmt"
	"slices"

	"tidal/node/api"
	"tidal/node/kit/escape"
	"tidal/node/kit/plural"
	"tidal/node/rules/finding"
)

const (
	worstFirst    = "-state" // default order of nodes and tables
	problemTables = 100      // broken tables that the list of problems shows one by one
)

// problemRow is a row of the list of problems.
type problemRow struct {
	api.Finding

	subject string
	key     string // identifies the row while its text changes
	target  view   // opened by Enter
	table   api.TableID
}

// Adviser completes the commands in the text of a problem. For example, `tidal roll resume` needs
// --cluster if the screen does not show the current context. It is for the tidal command only.
type Adviser interface {
	// CompleteAdvice is called for each problem in each frame, from one goroutine.
	CompleteAdvice(advice string) string
}

// advisedProblems returns the cluster's problems as the screen shows them.
func (vs *viewState) advisedProblems() []api.Finding {
	problems := slices.Clone(vs.p.problems())
	for i := range problems {
		problems[i].Text = vs.completeAdvice(problems[i].Text)
	}
	return problems
}

func (vs *viewState) completeAdvice(advice string) string {
	if vs.o.Adviser == nil {
		return advice
	}
	return vs.o.Adviser.CompleteAdvice(advice)
}

// problemRows returns the findings, with a row for each broken table.
func (vs *viewState) problemRows() []problemRow {
	var out []problemRow
	for _, f := range vs.advisedProblems() {
		switch {
		case f.Tables != "":
			out = append(out, vs.brokenTables(f)...)
		case f.Node != "":
			out = append(out, problemRow{Finding: f, subject: "node " + escape.Controls(f.Node), target: viewNode})
		case f.Kind == finding.RollPaused, f.Kind == finding.RollAbandoned:
			out = append(out, problemRow{Finding: f, subject: "roll", target: viewRolls})
		default:
			out = append(out, problemRow{Finding: f, subject: "cluster", target: viewNodes})
		}
	}
	count := map[string]int{}
	for i := range out {
		r := &out[i]
		count[r.subject]++
		r.key = fmt.Sprintf("%s/%d", r.subject, count[r.subject])
	}
	return out
}

// brokenTables expands a finding about tables into rows. Each affected table that is loaded gets a
// row, and one more row counts the rest.
func (vs *viewState) brokenTables(f api.Finding) []problemRow {
	var out []problemRow
	for i := range vs.p.Status.Tables {
		if t := &vs.p.Status.Tables[i]; t.State == f.Tables {
			f.Text = fmt.Sprintf("%s: owner %s, replicas %s", t.State, cmp.Or(escape.Controls(t.Owner), "none"), vs.holders(t))
			out = append(out, problemRow{Finding: f, subject: "table " + escape.Controls(t.Name), target: viewTable, table: t.ID})
		}
	}
	if rest := vs.p.Status.Window.States[f.Tables] - len(out); rest > 0 {
		f.Text = fmt.Sprintf("%s: %s", f.Tables, plural.Count(rest, "more table"))
		out = append(out, problemRow{Finding: f, subject: "tables", target: viewTables})
	}
	return out
}

// syncProblems keeps the cursor on the same problem when the rows move.
func (m *model) syncProblems(height int) {
	rows := m.problemRows()
	m.problems.sync(len(rows), height, func(key string) (int, bool) {
		i := slices.IndexFunc(rows, func(r problemRow) bool { return r.key == key })
		return i, i >= 0
	}, func(i int) string { return rows[i].key })
}

// problemList draws the list of problems.
func (rd renderer) problemList(w, h int) []string {
	rows := rd.problemRows()
	subject := len("SUBJECT")
	for i := range rows {
		subject = max(subject, width(rows[i].subject))
	}
	subject = min(subject, w/4)

	cols := []column{{title: "SUBJECT"}, {title: "PROBLEM"}}
	chosen := []int{0, 1}
	widths := []int{subject, w - gutter - subject - gap}
	out := []string{rd.th.draw(rd.th.heading(cols, chosen, widths, ""), w, false)}
	if len(rows) == 0 {
		return append(out, rd.empty(w, "there is no problem"))
	}

	for i := rd.problems.top; i < min(len(rows), rd.problems.top+h-1); i++ {
		st, mark := findingSymbol(&rows[i].Finding)
		cells := []cell{{rows[i].subject, strong}, {mark + " " + rows[i].Text, st}}
		out = append(out, rd.th.draw(rd.th.row(cols, cells, chosen, widths, i == rd.problems.index), w, false))
	}

	// The selected problem does not fit into its row, so show its full text below the list.
	if r := rd.selectedProblem(); r != nil && width(r.Text)+2 > widths[1] {
		out = append(out, "")
		for _, text := range wrap(r.Text, w-gutter) {
			out = append(out, rd.empty(w, text))
		}
	}
	return out
}

// findingSymbol returns the style and the symbol of a finding.
func findingSymbol(f *api.Finding) (style, string) {
	if f.Severe {
		return bad, "!"
	}
	if f.Planned {
		return draining, "-"
	}
	return moving, "?"
}

// selectedProblem returns the problem under the cursor, or nil.
func (vs *viewState) selectedProblem() *problemRow {
	if rows := vs.problemRows(); vs.problems.index < len(rows) {
		return &rows[vs.problems.index]
	}
	return nil
}

// openProblem goes to the subject of the problem under the cursor.
func (m *model) openProblem() {
	r := m.selectedProblem()
	if r == nil {
		return
	}
	switch r.target {
	case viewNode:
		m.node = escape.Controls(r.Node)
	case viewTable:
		// Clear the filter, which could hide the table.
		m.table = r.table
		m.scales = [2]float64{}
		m.tables.filter = ""
	case viewTables:
		m.tables.filter = "state=" + string(r.Tables)
		m.tables.key = ""
		m.tables.index = 0
	default:
	}
	m.enter(r.target)
}
