package tui

import (
	"cmp"
	"encoding/json"
	"fmt"
	"math"
	"slices"
	"strconv"
	"time"

	"tidal/node/api"
	"tidal/node/kit/duration"
	"tidal/node/kit/escape"
	"tidal/node/kit/phrase"
	"tidal/node/kit/plural"
	"tidal/roll"
	"tidal/roll/canary"
	"tidal/roll/reports"
)

func rollKey(r *api.Roll) string { return strconv.FormatUint(r.ID, 10) }

// rollKey returns the id of the roll at index i, or "".
func (vs *viewState) rollKey(i int) string {
	if i < 0 || i >= len(vs.p.Rolls) {
		return ""
	}
	return rollKey(&vs.p.Rolls[i])
}

func rollColumns() []column {
	return []column{
		{title: "ROLL", width: 6},
		{title: "STATUS", width: 9, rank: 0},
		{title: "BEGAN", width: 20, rank: 1},
		{title: "FOR", width: 5, right: true, rank: 2},
		{title: "WHY", width: 24, most: 60, rank: 3},
		{title: "BY", width: 24, rank: 4},
	}
}

func rollStyle(s api.RollStatus) style {
	switch s {
	case api.RollRunning:
		return moving
	case api.RollPaused:
		return draining
	case api.RollDone:
		return good
	case api.RollAborted:
		return bad
	}
	return plain
}

// rollList renders the rolls, the newest first, followed by the newest roll's progress per node.
func (rd renderer) rollList(w, h int) []string {
	cols := rollColumns()
	chosen, widths := chooseColumns(cols, w, 6)
	out := []string{rd.th.draw(rd.th.heading(cols, chosen, widths, ""), w, false)}
	switch {
	case rd.p.RollsAt.IsZero():
		return append(out, rd.empty(w, "not known yet"))
	case len(rd.p.Rolls) == 0:
		return append(out, rd.empty(w, "nothing has been rolled yet: tidal roll"))
	}

	nodes := rd.rollDetail(w)
	room := max(h-1-len(nodes), min(h-1, 1))
	from := max(0, min(rd.rolls.top, rd.rolls.index), rd.rolls.index-room+1)
	for i := from; i < min(len(rd.p.Rolls), from+room); i++ {
		r := &rd.p.Rolls[i]
		last := r.Changed
		if r.Status == api.RollRunning {
			last = rd.p.Now
		}
		cells := []cell{
			{rollKey(r), strong},
			{escape.Controls(string(r.Status)), rollStyle(r.Status)},
			{rd.p.clock(r.Began, time.DateTime), plain},
			{duration.Compact(last.Sub(r.Began)), plain},
			{phrase.OrDash(escape.Controls(r.Why)), plain},
			{escape.Controls(r.By), faint},
		}
		out = append(out, rd.th.draw(rd.th.row(cols, cells, chosen, widths, i == rd.rolls.index), w, false))
	}

	for _, l := range append(nodes, rd.latest(h-len(out)-len(nodes))...) {
		out = append(out, rd.th.draw(l, w, false))
	}

	// A report that ends in the middle of a note could be misread, so the screen says that there is more.
	hiddenLines := len(out) - h
	if hiddenLines > 0 && hiddenLines < len(rd.rollReport(rd.p.Roll, w)) {
		var more line
		more.add(faint, "  %s tidal roll show prints the whole report", rd.th.ellipsis())
		out = append(out[:h-1], rd.th.draw(more, w, false))
	}
	return out
}

// rollKeyText returns the footer label of the R key.
func (rd renderer) rollKeyText() string {
	switch r := rd.p.Roll; {
	case resumable(r):
		return "R resume roll"
	case r != nil && r.Status == api.RollRunning:
		return "R pause roll"
	}
	return "R start a roll"
}

// plannedNode is a node in the plan of a roll.
type plannedNode struct {
	Node string `json:"node"`
	Skip string `json:"skip"`
}

// rollFigures are the figures in the report of a roll, for one node or for all.
type rollFigures struct {
	Node      string  `json:"node"`
	Requests  uint64  `json:"requests"`
	Refused   uint64  `json:"refused"`
	Longest   float64 `json:"longest_ms"`
	P99Before float64 `json:"p99_before_ms"`
	P99During float64 `json:"p99_during_ms"`
	Unknown   string  `json:"unknown"`
}

// rollNodeWidth is the width of the column of nodes.
const rollNodeWidth = 12

// rollDetail describes the newest roll: its nodes, and its figures so far or its report.
func (rd renderer) rollDetail(w int) []line {
	r := rd.p.Roll
	if r == nil {
		return nil
	}

	var nodes []line
	done := 0
	rolled := 0
	for _, p := range plannedNodes(r) {
		n := api.RollNode{Node: p.Node, State: "waits"}
		if i := slices.IndexFunc(r.Nodes, func(x api.RollNode) bool { return x.Node == p.Node }); i >= 0 {
			n = r.Nodes[i]
		}
		if p.Skip != "" {
			n.State = "skipped"
			n.Note = p.Skip
		} else {
			rolled++
		}
		if n.State == "done" {
			done++
		}
		nodes = append(nodes, rd.rollNodeLines(&n, w)...)
	}

	head := heading("roll %d: %d of %s done", r.ID, done, plural.Count(rolled, "node"))
	if age := rd.p.Now.Sub(rd.p.RollsAt); age > 2*rollsEvery+staleAfter {
		head.add(unsure, "  as it was %s ago", duration.Compact(age))
	}
	if rd.o.Roller != nil {
		if id, doing := rd.o.Roller.Running(); id == r.ID {
			head.add(accent, "  from here: %s", escape.Controls(doing))
		}
	}

	if r.Status == api.RollRunning {
		return slices.Concat([]line{{}, head}, rd.rollSoFar(r), []line{{}}, nodes)
	}
	return slices.Concat(rd.pauseLines(w), []line{{}, head}, nodes, rd.rollReport(r, w))
}

// rollHeadline returns the status of a roll and, while it runs, how far it is.
func rollHeadline(r *api.Roll) string {
	text := escape.Controls(string(r.Status))
	if r.Status != api.RollRunning {
		return text
	}
	done := 0
	at := ""
	for i := range r.Nodes {
		if n := &r.Nodes[i]; n.State == "done" {
			done++
		} else if at == "" {
			at = ", " + escape.Controls(n.Node) + ": " + stepText(n.State)
		}
	}
	rolled := slices.DeleteFunc(plannedNodes(r), func(p plannedNode) bool { return p.Skip != "" })
	return fmt.Sprintf("%s %d/%d%s", text, done, len(rolled), at)
}

// stepText names a node's step for people.
func stepText(state string) string { return escape.Controls(roll.State(state).Label()) }

// plannedNodes returns the nodes of a roll in the order of its plan. If the roll has no readable
// plan, it returns the nodes in the journal.
func plannedNodes(r *api.Roll) []plannedNode {
	var plan struct {
		Nodes []plannedNode `json:"nodes"`
	}
	if json.Unmarshal(r.Plan, &plan) == nil && len(plan.Nodes) > 0 {
		return plan.Nodes
	}
	out := make([]plannedNode, 0, len(r.Nodes))
	for i := range r.Nodes {
		out = append(out, plannedNode{Node: r.Nodes[i].Node})
	}
	return out
}

// rollNodeLines shows a node's state in the roll, and the condition that the roll waits for.
func (rd renderer) rollNodeLines(n *api.RollNode, w int) []line {
	st := moving
	took := ""
	note := n.Note
	switch k := len(n.Steps); {
	case k == 0:
		st = faint
	case n.State == "done":
		st = good
		took = "in " + duration.Compact(n.Steps[k-1].At.Sub(n.Steps[0].At))
	default:
		took = "for " + duration.Compact(max(0, rd.p.Now.Sub(n.Steps[k-1].At)))
	}
	if p := n.Progress(); p != nil && p.Waiting != "" && rd.p.Roll.Status == api.RollRunning {
		note = "waits for " + p.Waiting
	}

	out := []line{{}}
	out[0].add(strong, "  %s", fit(escape.Controls(n.Node), rollNodeWidth, false, rd.th.ellipsis()))
	out[0].add(st, " %s", fit(stepText(n.State), 12, false, rd.th.ellipsis()))
	out[0].add(faint, " %-10s", took)

	indent := out[0].width()
	for i, text := range wrap(escape.Controls(note), max(w-indent, 40)) {
		if i > 0 {
			out = append(out, line{})
			out[i].add(plain, "%*s", indent, "")
		}
		out[i].add(plain, "%s", text)
	}
	return out
}

// rollSoFar renders the latest request counts and latencies that a running roll has recorded.
func (rd renderer) rollSoFar(r *api.Roll) []line {
	var last *api.RollProgress
	for i := range r.Nodes {
		if p := r.Nodes[i].Progress(); p != nil && (last == nil || p.At.After(last.At)) {
			last = p
		}
	}
	if last == nil {
		return nil
	}
	now := math.NaN()
	for _, n := range rd.p.nodes(&rd.th) {
		// cmp.Less treats NaN as the smallest value, so any known latency replaces it.
		if cmp.Less(now, n.p99) {
			now = n.p99
		}
	}
	return []line{
		fact("refused", refusedStyle(last.Refused), "%d of %d requests so far", last.Refused, last.Requests),
		fact("p99", plain, "%s before, %s during, %s now on the slowest node", millisText(last.P99Before), millisText(last.P99During), secondsText(now)),
	}
}

// rollReport shows the report of a roll that is paused or over.
func (rd renderer) rollReport(r *api.Roll, w int) []line {
	if r == nil || r.Status == api.RollRunning {
		return nil
	}
	if rd.p.probed != nil {
		return canaryReport(r)
	}
	var report struct {
		rollFigures

		Status  api.RollStatus `json:"status"`
		Nodes   []rollFigures  `json:"nodes"`
		Caveats []string       `json:"caveats"`
	}
	if json.Unmarshal(r.Report, &report) != nil {
		return nil
	}
	report.Node = "all nodes"
	out := []line{{}, fact("REPORT", faint, "%8s %8s %8s %11s %11s", "REQUESTS", "REFUSED", "LONGEST", "P99 BEFORE", "P99 DURING")}
	if report.Status != r.Status {
		out[1].add(unsure, "  up to its last pause")
	}
	for _, n := range append([]rollFigures{report.rollFigures}, report.Nodes...) {
		var l line
		l.add(strong, "  %s", fit(escape.Controls(n.Node), rollNodeWidth, false, rd.th.ellipsis()))
		l.add(plain, " %8d", n.Requests)
		l.add(refusedStyle(n.Refused), " %8d", n.Refused)
		l.add(plain, " %8s %11s %11s", millisText(n.Longest), millisText(n.P99Before), millisText(n.P99During))
		if n.Unknown != "" {
			l.add(unsure, "  not counted: %s", escape.Controls(n.Unknown))
		}
		out = append(out, l)
	}
	for _, caveat := range report.Caveats {
		for _, part := range wrap(escape.Controls(caveat), max(w-2, 1)) {
			out = append(out, lineOf(unsure, "  %s", part))
		}
	}
	return out
}

// canaryReport renders the report of a roll of another system, such as etcd. Its figures come from
// the canary, the roll's own test client, because the nodes provide no request counts.
func canaryReport(r *api.Roll) []line {
	report, _ := reports.Of(r) // A report that cannot be read is not shown.
	if report == nil {
		return nil
	}
	if report.Canary == nil {
		return []line{{}, fact("clients", unsure, "not measured: there was no canary")}
	}
	out := []line{{}, fact("CANARY", faint, "%8s %8s %12s", "ATTEMPTS", "FAILED", "LONGEST GAP")}
	add := func(name string, phase canary.Phase) {
		l := fact(name, plain, "%8d", phase.Attempts)
		l.add(refusedStyle(phase.Failed), " %8d", phase.Failed)
		l.add(plain, " %12s", secondsText(float64(phase.GapMS)/1000))
		out = append(out, l)
	}
	add("before", report.Canary.Before)
	add("during", report.Canary.During)
	add("after", report.Canary.After)
	if report.Route != nil {
		add("route", report.Route.SinceFirstStep())
	}
	if hold := report.LongestHold; hold != nil {
		out = append(out, fact("longest hold", plain, "%s", secondsText(float64(hold.TotalMS)/1000)))
	}
	if report.Canary.Unknown != "" {
		out = append(out, fact("not counted", unsure, "%s", escape.Controls(report.Canary.Unknown)))
	}
	return out
}

func refusedStyle(refused uint64) style {
	if refused > 0 {
		return bad
	}
	return good
}

// millisText formats a latency from a roll's report. It shows 0 as a dash, because 0 means that
// there were no requests.
func millisText(ms float64) string {
	if ms == 0 {
		return none
	}
	return fmt.Sprintf("%.1fms", ms)
}
