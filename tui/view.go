package tui

import (
	"fmt"
	"slices"
	"strings"

	"tidal/node/api"
	"tidal/node/kit/duration"
	"tidal/node/kit/escape"
	"tidal/node/kit/plural"
	"tidal/node/rules/finding"
)

// Screen size thresholds.
const (
	tinyWidth, tinyHeight = 20, 4 // smaller screens show only one or two lines
	tabsHeight            = 12    // minimum height for the tab bar
	clockWidth            = 100   // minimum width for the clock
	manyProblems          = 10    // One more problem is shown for every manyProblems lines of screen height.
)

// renderer draws a viewState as lines of text. It has no access to the feed or to the key handlers.
type renderer struct{ *viewState }

// layout is the height of each part of the screen.
type layout struct {
	problems, tabs, body, footer int
}

func (vs *viewState) layout() layout {
	l := layout{}
	if vs.h < tinyHeight || vs.w < tinyWidth {
		return l
	}
	if n := len(vs.p.problems()); n > 0 && vs.view != viewProblems {
		room := 1 + vs.h/manyProblems
		// If the list of nodes is short, the space below it only shows recent events. Problems
		// matter more, so give them some of those lines.
		if vs.view == viewNodes && vs.p.Status != nil && vs.p.probed == nil {
			room = max(room, (vs.h-len(vs.p.Status.Members))/3)
		}
		l.problems = min(n, room)
	}
	if vs.h >= tabsHeight {
		l.tabs = 1
	}
	if vs.h >= 6 {
		l.footer = 1
	}
	l.body = vs.h - 1 - l.problems - l.tabs - l.footer
	return l
}

func (rd renderer) screen() []string {
	l := rd.layout()
	problems := rd.advisedProblems()
	if rd.h < tinyHeight || rd.w < tinyWidth {
		return rd.tiny(problems)
	}

	out := []string{rd.th.draw(rd.header(problems), rd.w, false)}
	for i := range l.problems {
		out = append(out, rd.th.draw(rd.problem(problems, i, l.problems), rd.w, false))
	}
	if l.tabs > 0 {
		out = append(out, rd.th.draw(rd.tabs(), rd.w, false))
	}

	body := rd.body(l.body)
	if rd.help {
		body = rd.overlay(body, rd.helpBox(l.body), l.body)
	}
	if rd.dialog != nil {
		body = rd.overlay(body, rd.dialogBox(), l.body)
	}
	for len(body) < l.body {
		body = append(body, "")
	}
	out = append(out, body[:max(l.body, 0)]...)

	if l.footer > 0 {
		foot := rd.footer(1 + l.body)
		out = out[:len(out)-len(foot)+1]
		for _, x := range foot {
			out = append(out, rd.th.draw(x, rd.w, false))
		}
	}
	return out
}

// tiny renders a very small screen: the cluster's health and its worst problem.
func (rd renderer) tiny(problems []api.Finding) []string {
	var first, second line
	st, word := rd.verdict(problems)
	first.add(st, "%s", word)
	if rd.p.Status != nil {
		ready, all := rd.ready()
		first.add(plain, " %d/%d", ready, all)
		if w := rd.p.Status.Window; w != nil {
			first.add(plain, " %st", amount(float64(w.Total)))
		}
	}
	out := []string{rd.th.draw(first, rd.w, false)}
	if rd.h > 1 {
		if len(problems) > 0 {
			second.add(bad, "%s", problems[0].Text)
		} else {
			second.add(faint, "%s", escape.Controls(rd.p.Cluster))
		}
		out = append(out, rd.th.draw(second, rd.w, false))
	}
	return out
}

// ready counts the nodes that serve.
func (vs *viewState) ready() (ready, all int) {
	for _, r := range vs.p.nodes(&vs.th) {
		all++
		if r.state == api.MemberServing {
			ready++
		}
	}
	return ready, all
}

// verdict summarizes the cluster's health in a word.
func (rd renderer) verdict(problems []api.Finding) (style, string) {
	switch {
	case rd.p.Status == nil && rd.p.Tries == 0:
		return strong, "asking"
	case rd.p.stale():
		return alarm, "NO ANSWER"
	case slices.ContainsFunc(problems, func(f api.Finding) bool { return f.Severe }):
		return alarm, "TROUBLE"
	case api.Degraded(problems):
		return moving, "degraded"
	case rd.p.isAsking():
		return strong, "asking"
	case hasKind(problems, finding.RollPaused, finding.RollAbandoned):
		return moving, "paused"
	case rd.p.rolling():
		return draining, "rolling"
	case hasKind(problems, "restart"):
		return draining, "restarting"
	case rd.p.scaling(), hasKind(problems, finding.MoveBlocked):
		return draining, "scaling"
	case hasKind(problems, finding.Drain):
		return draining, "draining"
	case hasKind(problems, finding.Limit):
		return draining, "at a limit"
	case len(problems) > 0:
		return draining, "serving"
	}
	return good, "all well"
}

func hasKind(problems []api.Finding, kinds ...string) bool {
	return slices.ContainsFunc(problems, func(f api.Finding) bool { return slices.Contains(kinds, f.Kind) })
}

// header renders the first line: the cluster's name and health, and the age of the data. The least
// important parts are dropped if they do not fit.
func (rd renderer) header(problems []api.Finding) line {
	var l line
	st, word := rd.verdict(problems)
	l.add(title, " %s ", escape.Controls(rd.p.Cluster))
	l.add(st, " %s ", word)
	if rd.p.Status == nil {
		return l
	}
	age, via, tail := rd.headAge()
	l.parts = append(l.parts, age.parts...)
	for _, piece := range rd.headPieces() {
		if l.width()+piece.width()+tail.width() < rd.w {
			l.parts = append(l.parts, piece.parts...)
		}
	}
	if l.width()+via.width()+tail.width() < rd.w {
		tail.parts = append(via.parts, tail.parts...)
	}
	if free := rd.w - l.width() - tail.width(); free >= 1 {
		l.add(plain, "%s", strings.Repeat(" ", free))
		l.parts = append(l.parts, tail.parts...)
	}
	return l
}

// headAge renders the parts of the header that say how fresh the data is. front is a warning if the
// data is stale or frozen, via names the node that responded, and tail shows the data's age and the
// clock.
func (rd renderer) headAge() (front, via, tail line) {
	if rd.p.stale() || rd.frozen {
		front.add(alarm, "%s ", rd.ageText())
	}
	if rd.p.probed == nil {
		via.add(faint, " via %s", escape.Controls(rd.p.Status.Node))
	}
	tail.add(plain, " %s", rd.ageText())
	if rd.w >= clockWidth {
		tail.add(faint, "  %s ", rd.p.Now.Format("15:04:05 MST"))
	}
	return front, via, tail
}

// headPieces returns the parts of the header line.
func (rd renderer) headPieces() []line {
	var out []line
	piece := func(name string, st style, format string, args ...any) *line {
		var l line
		l.add(faint, "  %s ", name)
		l.add(st, format, args...)
		out = append(out, l)
		return &out[len(out)-1]
	}
	ready, all := rd.ready()
	leaving := len(slices.DeleteFunc(rd.p.nodes(&rd.th), func(r nodeRow) bool { return !r.leaving() }))
	if n := piece("nodes", strong, "%d/%d", ready, all-leaving); leaving > 0 {
		n.add(draining, " +%d leaving", leaving)
	}
	if r := rd.p.Roll; r != nil && r.Status.Open() {
		piece("roll", moving, "%d %s", r.ID, rollHeadline(r))
	}
	addCanLose := func(count int) {
		if count == 0 {
			piece("can lose", moving, "no node")
		} else {
			piece("can lose", plain, "%s", plural.Count(count, "node"))
		}
	}
	if rd.p.probed != nil && rd.p.probed.CanLose != nil {
		addCanLose(*rd.p.probed.CanLose)
	}

	w := rd.p.Status.Window
	if w == nil {
		return out
	}
	t := piece("tables", strong, "%s", amount(float64(w.Total)))
	if n := w.States[api.TableMoving]; n > 0 {
		t.add(moving, " %s%d moving", rd.th.glyph("»", ">"), n)
	}
	switch x := w.Tolerance; {
	case x == nil || x.Failures < 0:
	// There is no figure to show.
	case rd.p.stale() || hasKind(w.Findings, finding.Link, finding.Lag):
		// The figure may be too optimistic.
	default:
		addCanLose(x.Failures)
	}

	// These figures change all the time. With a fixed width they push no other piece off the line and back.
	if w.Writes != nil {
		piece("writes", plain, "%-7s", amount(*w.Writes)+"/s")
	}
	if w.MaxLag != nil && w.Unknown == 0 {
		piece("lag", plain, "%-5s", amount(float64(*w.MaxLag)))
	}
	if leader := rd.p.Status.MetaLeader; leader != "" {
		piece("meta", plain, "%s", escape.Controls(leader)).add(faint, " term %d", rd.p.Status.MetaTerm)
	}
	if w.Writes != nil && rd.w >= 110 {
		piece("", good, "%s", bars(lastMinute(rd.p.Writes, rd.o.Interval, 16), 16, rd.th.bars()))
	}
	return out
}

// ageText formats the age of the displayed data.
func (rd renderer) ageText() string {
	switch {
	case rd.p.Status == nil:
		return ""
	case rd.frozen:
		return "frozen, " + duration.Compact(rd.now().Sub(rd.p.At)) + " old"
	case rd.p.stale():
		return duration.Compact(rd.p.age()) + " old"
	}
	return "live"
}

// problem renders one problem line. The last line also shows the number of hidden problems.
func (rd renderer) problem(list []api.Finding, i, shown int) line {
	var l line
	st, mark := findingSymbol(&list[i])
	l.add(st, " %s %s", mark, list[i].Text)
	if more := len(list) - shown; i == shown-1 && more > 0 {
		tail := fmt.Sprintf("  (+%d more: !)", more)
		l.parts[0].text = strings.TrimRight(fit(l.parts[0].text, max(rd.w-len(tail), 1), false, rd.th.ellipsis()), " ")
		l.add(faint, "%s", tail)
	} else {
		l.parts[0].text = strings.TrimRight(fit(l.parts[0].text, rd.w, false, rd.th.ellipsis()), " ")
	}
	return l
}

// tabs renders the tab bar, followed by the breadcrumb and the filter. If the line is too long, all
// tabs except the current one show only their numbers.
func (rd renderer) tabs() line {
	breadcrumb := rd.breadcrumb()
	bar := rd.tabBar(true)
	if bar.width()+breadcrumb.width() > rd.w {
		bar = rd.tabBar(false)
	}
	bar.parts = append(bar.parts, breadcrumb.parts...)
	return bar
}

func (rd renderer) tabBar(named bool) line {
	var l line
	for i, name := range []string{"nodes", "tables", "events", "rolls", "problems", "clients"} {
		if !rd.offers(view(i)) {
			continue
		}
		l.add(faint, " %d", i+1)
		if rd.currentTab() == view(i) {
			l.add(title, " %s ", name)
		} else if named {
			l.add(plain, " %s ", name)
		}
	}
	return l
}

// breadcrumb renders the path to the current view, and its filter.
func (rd renderer) breadcrumb() line {
	var l line
	switch rd.view {
	case viewNode:
		l.add(faint, "  nodes %s ", rd.th.glyph("›", ">"))
		l.add(strong, "%s", rd.node)
	case viewTable:
		l.add(faint, "  tables %s ", rd.th.glyph("›", ">"))
		name := rd.table.String()
		if t := rd.selectedTable(); t != nil {
			name = escape.Controls(t.Name)
		}
		l.add(strong, "%s", name)
	case viewRows, viewChanges, viewRow:
		l.add(faint, "  %s ", rd.th.glyph("›", ">"))
		l.add(strong, "%s", escape.Controls(rd.browser.table))
	case viewNodes, viewTables, viewEvents, viewRolls, viewProblems, viewClients:
	}
	if x := rd.list(); x != nil && x.filter != "" {
		l.add(faint, "  filter ")
		l.add(accent, "%s", escape.Controls(x.filter))
		n, _ := rd.rows()
		l.add(faint, "  (%d)", n)
	}
	return l
}

// footer renders the filter field, the notice or the key hints. A long notice wraps and covers the
// end of the body.
func (rd renderer) footer(most int) []line {
	var out []line
	if rd.notice.text != "" && rd.now().Before(rd.notice.until) {
		st := good
		if rd.notice.bad {
			st = bad
		}
		for _, text := range wrap(rd.notice.text, rd.w-2) {
			out = append(out, lineOf(st, " %s", text))
		}
	}

	var l line
	switch {
	case rd.input != nil:
		l.add(accent, " / ")
		l.add(plain, "%s", rd.input.text)
		l.add(strong, "%s", rd.th.glyph("▏", "_"))
	case len(out) > 0:
		return out[:min(len(out), most)]
	case rd.dialog != nil:
		l.add(accent, " esc")
		l.add(faint, " cancels, and nothing is done")
	default:
		l = rd.footerHint()
	}
	return append(out[:min(len(out), most-1)], l)
}

// footerHint renders the key hints.
func (rd renderer) footerHint() line {
	var l line
	for _, k := range rd.footerKeys() {
		key, what, _ := strings.Cut(k, " ")
		if l.width()+len(k)+3 > rd.w {
			break
		}
		l.add(accent, " %s", key)
		l.add(faint, " %s ", what)
	}
	return l
}

func (rd renderer) footerKeys() []string {
	var keys []string
	switch rd.view {
	case viewNodes:
		keys = []string{"enter open", "/ filter", "s sort", "r reverse", "d drain", "u undrain", "R roll"}
		if rd.o.Switcher != nil {
			keys = append(keys, "L let it lead")
		}
	case viewTables:
		keys = []string{"enter open", "/ filter", "s sort", "c columns", "r reverse", "b rows", "F follow", "o hand over"}
	case viewEvents:
		keys = []string{"enter go there", "/ filter"}
	case viewRolls:
		keys = []string{rd.rollKeyText()}
	case viewProblems:
		keys = []string{"enter go there"}
	case viewClients:
		keys = []string{"enter its table", "/ filter", "s sort", "r reverse"}
	case viewNode:
		keys = []string{"enter its tables", "d drain", "u undrain", "esc back"}
	case viewTable:
		keys = []string{"b rows", "F follow", "f scale", "o hand over", "esc back"}
	case viewRows:
		keys = []string{"enter open", "/ prefix", "F follow", "esc back"}
	case viewChanges:
		keys = []string{"enter open", "/ prefix", "b rows", "esc back"}
	case viewRow:
		keys = []string{"esc back"}
	}

	if rd.view != viewProblems && len(rd.p.problems()) > 0 {
		keys = append([]string{"! problems"}, keys...)
	}
	if rd.o.Prober != nil {
		keys = slices.DeleteFunc(keys, needsTidal)
	}
	if rd.o.ReadOnly {
		isAction := func(key string) bool { return strings.ContainsRune("duoR", rune(key[0])) }
		keys = slices.DeleteFunc(keys, isAction)
	}
	return append([]string{"? help", "q quit"}, append(keys, "p freeze screen", "y copy", "tab next")...)
}

// body renders the current list or detail view.
func (rd renderer) body(h int) []string {
	if h <= 0 {
		return nil
	}
	if rd.p.Status == nil {
		return rd.waiting()
	}

	w := rd.w
	var pane []line
	if rd.hasRoomForPane() {
		w -= paneCells
		pane = rd.pane()
	}

	var out []string
	switch rd.view {
	case viewNodes:
		out = rd.nodeList(w, h, pane != nil)
	case viewTables:
		out = rd.tableList(w, h, pane != nil)
	case viewEvents:
		out = rd.eventList(w, h)
	case viewRolls:
		out = rd.rollList(w, h)
	case viewProblems:
		out = rd.problemList(w, h)
	case viewClients:
		out = rd.clientList(w, h)
	case viewRows, viewChanges:
		out = rd.entryList(w, h)
	case viewNode, viewTable, viewRow:
		return rd.lines(rd.detail(h), h)
	}

	if pane == nil {
		return out
	}
	for i := range h {
		if i >= len(out) {
			out = append(out, strings.Repeat(" ", w))
		}
		out[i] += rd.th.paint(faint, false, " "+rd.th.glyph("│", "|")+" ")
		if i < len(pane) {
			out[i] += rd.th.draw(pane[i], detailWidth, false)
		}
	}
	return out
}

// detail renders the whole detail view of a node, a table or a row, which may exceed h lines.
func (rd renderer) detail(h int) []line {
	switch {
	case rd.p.Status == nil:
	case rd.view == viewNode:
		return rd.nodeDetail(rd.w)
	case rd.view == viewTable:
		return rd.tableDetail(rd.w, h)
	case rd.view == viewRow:
		return rd.rowDetail(rd.w)
	}
	return nil
}

// lines renders the visible part of a detail view.
func (rd renderer) lines(list []line, h int) []string {
	list = list[min(rd.detailTop, len(list)):]
	var out []string
	for _, l := range list[:min(h, len(list))] {
		out = append(out, rd.th.draw(l, rd.w, false))
	}
	if rest := len(list) - h; rest > 0 && h > 1 {
		out[h-1] = rd.th.draw(lineOf(faint, "  %s %d more lines: j", rd.th.glyph("▾", "v"), rest+1), rd.w, false)
	}
	return out
}

// waiting renders the body before the first response.
func (rd renderer) waiting() []string {
	out := []string{"", rd.th.draw(lineOf(plain, "  asking the nodes of %s", escape.Controls(rd.p.Cluster)), rd.w, false), ""}

	for _, text := range wrap(escape.Controls(rd.p.Err), rd.w-2) {
		out = append(out, rd.th.draw(lineOf(faint, "  %s", text), rd.w, false))
	}
	return out
}

// empty renders the placeholder of an empty list.
func (rd renderer) empty(w int, text string) string {
	return rd.th.draw(lineOf(faint, "  %s", text), w, true)
}
