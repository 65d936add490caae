package tui

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"slices"
	"strings"

	"tidal/node/api"
	"tidal/node/kit/escape"
	"tidal/node/rules/finding"
	"tidal/roll/monitor"
)

// Report is a snapshot of the cluster for non-interactive output. Names are not escaped.
type Report struct {
	Status   api.Status `json:"status"`
	Nodes    []NodeNow  `json:"nodes"` // every member, also those that do not answer
	Problems []string   `json:"problems"`
	Degraded bool       `json:"degraded"`
	// Findings are the same as in `tidal status`. The field Problems differs from them in that it
	// leaves out most of the advice, and includes the progress of replica moves.
	Findings []api.Finding `json:"findings"`

	picture Picture
}

// NodeNow is a member with its local status.
type NodeNow struct {
	Node      string           `json:"node"`
	State     string           `json:"state"` // an api.MemberState
	Why       string           `json:"why,omitempty"`
	Reachable bool             `json:"reachable"`
	Error     string           `json:"error,omitempty"` // set if the node is unreachable
	Local     *api.LocalStatus `json:"local,omitempty"`
}

// CheckTables validates a sort order and a filter for tables.
func CheckTables(sort, filter string) error {
	q := api.TableQuery{Sort: sort}
	_, _, err := q.SortKey()
	_, bad := api.ParseFilter(filter, api.TableFields())
	return errors.Join(err, bad)
}

// Once fetches the cluster status and, concurrently, each node's local status.
func Once(ctx context.Context, src Source, o Options) (*Report, error) {
	q := api.TableQuery{Sort: o.Sort, Filter: o.Filter, Limit: api.MaxWindow}
	view, err := monitor.Observe(ctx, src, q)
	if err != nil {
		return nil, err
	}

	p := Picture{
		Now:       view.At,
		At:        view.At,
		Cluster:   o.Cluster,
		Status:    &view.Status,
		Roll:      view.Roll,
		Balance:   view.Balance,
		Locals:    map[string]Local{},
		forScript: true,
	}

	r := &Report{Status: view.Status, Problems: []string{}, Findings: []api.Finding{}}
	for i := range view.Members {
		x := &view.Members[i]
		l := Local{Err: x.Error, Rate: math.NaN(), Refused: math.NaN(), P99: math.NaN(), CPU: math.NaN()}
		if x.Local != nil {
			l.Status = *x.Local
			l.At = view.At
		}
		p.Locals[x.Node] = l
		r.Nodes = append(r.Nodes, NodeNow{
			Node:      x.Node,
			State:     string(x.State),
			Why:       escape.Controls(x.Why),
			Error:     x.Error,
			Reachable: x.Error == "",
			Local:     x.Local,
		})
	}

	problems := append(monitor.LenientFindings(view), p.moves()...)
	for _, x := range problems {
		concernsMove := x.Kind == "" || x.Kind == finding.MoveBlocked
		if concernsMove || finding.IsProblem(x.Kind, x.Planned) {
			r.Problems = append(r.Problems, x.Text)
		}
		if x.Kind != "" {
			r.Findings = append(r.Findings, x)
		}
	}
	r.Degraded = api.Degraded(problems)
	r.picture = p
	return r, nil
}

// Write writes the report as text, in the columns of the screen.
func (r *Report) Write(w io.Writer) error { return r.WriteWithin(w, 0) }

// WriteWithin is like Write, but limits the lists of nodes and tables to maxWidth cells. Like the
// screen, it drops the least important columns first. A maxWidth of 0 is for a pipe, which gets all columns under
// the headings that scripts know.
func (r *Report) WriteWithin(w io.Writer, maxWidth int) error {
	th := theme{ascii: true}
	m := newModel(Options{Cluster: r.picture.Cluster}, th, nil)
	m.p = r.picture

	var b strings.Builder
	s := &r.Status
	ready, all := m.ready()
	fmt.Fprintln(&b, escape.Controls(monitor.Headline(s, ready, all)))
	for _, p := range r.Problems {
		fmt.Fprintf(&b, "! %s\n", p)
	}

	var rows [][]cell
	for _, n := range m.nodeRows() {
		rows = append(rows, nodeCells(&n))
	}
	b.WriteByte('\n')
	writeColumns(&b, nodeColumns(), rows, maxWidth, "requests", "p99", "cpu")

	rows = nil
	for i := range s.Tables {
		rows = append(rows, m.renderer().tableCells(&s.Tables[i]))
	}
	b.WriteByte('\n')
	cols := tableColumns()
	if slices.ContainsFunc(s.Tables, func(t api.Table) bool { return t.Activity != nil }) {
		cols = append(cols, activityColumns()...)
	}
	writeColumns(&b, cols, rows, maxWidth)
	if win := s.Window; win != nil && win.Matched > len(s.Tables) {
		fmt.Fprintf(&b, "and %d more tables; --filter chooses among them\n", win.Matched-len(s.Tables))
	}

	// The remaining findings are only advice, and do not make the cluster unhealthy. So they come
	// last, without the "!" that marks a problem.
	for _, f := range r.Findings {
		if !slices.Contains(r.Problems, f.Text) {
			fmt.Fprintf(&b, "\nnote: %s\n", f.Text)
		}
	}

	_, err := io.WriteString(w, b.String())
	return err
}

// writeColumns writes rows as a table, with each column as wide as its content. It leaves out the
// columns without an id, such as charts, and those whose ids are in omitted. Charts and rates need
// several samples, and a Report has only one.
func writeColumns(b *strings.Builder, cols []column, rows [][]cell, maxWidth int, omitted ...string) {
	if maxWidth > 0 {
		cols = forPerson(cols)
	}

	var kept, widths []int
	for i, c := range cols {
		if c.id == "" || slices.Contains(omitted, c.id) {
			continue
		}
		w := width(c.title)
		for _, r := range rows {
			w = max(w, width(r[i].text))
		}
		kept = append(kept, i)
		widths = append(widths, w)
	}

	for maxWidth > 0 && len(kept) > 1 && tableWidth(widths) > maxWidth {
		leastImportant := 0
		for n, i := range kept {
			if cols[i].rank >= cols[kept[leastImportant]].rank {
				leastImportant = n
			}
		}
		kept = slices.Delete(kept, leastImportant, leastImportant+1)
		widths = slices.Delete(widths, leastImportant, leastImportant+1)
	}

	put := func(text func(i int) string) {
		var l strings.Builder
		for n, i := range kept {
			l.WriteString(fit(text(i), widths[n], cols[i].right, ""))
			l.WriteString("  ")
		}
		b.WriteString(strings.TrimRight(l.String(), " ") + "\n")
	}
	put(func(i int) string { return cols[i].title })
	for _, r := range rows {
		put(func(i int) string { return r[i].text })
	}
}

// tableWidth returns the sum of the column widths and the gaps between the columns.
func tableWidth(widths []int) int {
	total := gap * (len(widths) - 1)
	for _, w := range widths {
		total += w
	}
	return total
}
