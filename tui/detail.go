package tui

import (
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/charmbracelet/x/ansi"

	"tidal/node/api"
	"tidal/node/kit/bytesize"
	"tidal/node/kit/duration"
	"tidal/node/kit/escape"
	"tidal/node/kit/phrase"
	"tidal/pki/certrules"
)

// The pane shows the details of the selected node or table beside its list.
const (
	detailWidth = 52              // of the pane's text
	paneCells   = detailWidth + 3 // with its border
	paneWidth   = 150             // of the narrowest screen with a pane
	// paneRank puts the pane among the columns of its list. Those of a lower rank get their cells first, and the others
	// only after the pane, which shows their values too. So the pane never displaces a column.
	paneRank = 6
)

// columnsBeside returns the columns that a list may show with or without the pane.
func columnsBeside(cols []column, hasPane bool) []column {
	if hasPane {
		return cols
	}

	allowed := slices.Clone(cols)
	for i := range allowed {
		if allowed[i].rank >= paneRank {
			allowed[i].rank = neverShown
		}
	}
	return allowed
}

// hasRoomForPane reports whether the view has a pane, and all columns that rank before it fit beside it.
func (rd renderer) hasRoomForPane() bool {
	if rd.w < paneWidth || (rd.view != viewNodes && rd.view != viewTables) {
		return false
	}

	listWidth := rd.w - paneCells
	cols, needed := rd.tableLayout(listWidth)
	if rd.view == viewNodes {
		rows := rd.nodeRows()
		cols, _ = rd.nodeLayout(rows, listWidth)
		needed = rd.nameWidth(rows)
	}

	for _, c := range cols[1:] {
		if c.rank < paneRank {
			needed += gap + c.width
		}
	}
	return gutter+needed <= listWidth
}

// pane renders the selected item beside the list.
func (rd renderer) pane() []line {
	switch rd.view {
	case viewNodes:
		if r := rd.selectedNode(); r != nil {
			return rd.nodeLines(r, detailWidth)
		}
	case viewTables:
		if t := rd.selectedTable(); t != nil {
			return rd.tableLines(t, detailWidth, 12)
		}
	case viewEvents, viewRolls, viewProblems, viewClients, viewNode, viewTable, viewRows, viewChanges, viewRow:
	}
	return []line{}
}

// fact renders a label and its value.
func fact(name string, st style, format string, args ...any) line {
	var l line
	l.add(faint, "  %s", fit(name, 13, false, ""))
	l.add(st, format, args...)
	return l
}

// continuation renders a long text in the column of the values, on a screen or a pane of w cells.
func continuation(st style, text string, w int) []line {
	const margins = 17 // The label takes 15 cells.

	var out []line
	for _, part := range wrap(text, w-margins) {
		out = append(out, fact("", st, "%s", escape.Controls(part)))
	}
	return out
}

func heading(format string, args ...any) line {
	return lineOf(title, "  "+format, args...)
}

// nodeDetail renders the detail view of a node.
func (rd renderer) nodeDetail(w int) []line {
	r := rd.selectedNode()
	if r == nil {
		return []line{{}, fact("", faint, "node %s is no member any more; esc goes back", rd.node)}
	}
	return rd.nodeLines(r, w)
}

func (rd renderer) nodeLines(r *nodeRow, w int) []line {
	if r.probed != nil {
		return rd.probedLines(r, w)
	}

	out := []line{heading("node %s", r.id)}
	state := fact("state", r.style, "%s %s", r.symbol, stateText(r))
	out = append(out, state)
	out = append(out, continuation(plain, r.why, w)...)

	version := "version"
	if r.state == api.MemberDown {
		version = "last version"
	}
	if !r.down.IsZero() {
		out = append(out, fact("down since", plain, "%s", rd.p.clock(r.down, time.DateTime)))
	}
	out = append(out,
		fact("boot id", plain, "%s", phrase.OrDash(r.incarnation)),
		fact("lease", plain, "%s", rd.leaseText(r)),
		fact("address", plain, "%s", phrase.OrDash(r.address)),
		fact("disk id", plain, "%s", r.member.Disk),
		fact("zone", plain, "%s", phrase.OrDash(r.zone)),
		fact(version, plain, "%s", phrase.OrDash(r.version)),
		fact("metadata", plain, "%s", r.meta),
		fact("tables", plain, "owns %s, holds %s", amount(r.owned), amount(r.held)),
	)

	out = append(out, line{}, heading("what it says of itself"))
	return append(out, rd.localLines(r, w)...)
}

func (rd renderer) leaseText(r *nodeRow) string {
	switch {
	case r.member.Lease == nil:
		return "none"
	case math.IsNaN(r.lease):
		return "held; how long, only the leader of the metadata knows"
	}
	full := 3.5
	n := int(math.Round(min(r.lease/full, 1) * 10))
	return strings.Repeat(rd.th.glyph("█", "#"), n) + strings.Repeat(rd.th.glyph("░", "."), 10-n) +
		fmt.Sprintf(" %.1f s left unless renewed", r.lease)
}

// localLines renders a node's local status, with its age if it is stale.
func (rd renderer) localLines(r *nodeRow, w int) []line {
	if r.local.At.IsZero() {
		out := []line{fact("", faint, "nothing yet")}
		out = append(out, continuation(faint, escape.Controls(r.local.Err), w)...)
		return out
	}

	s := &r.local.Status
	st := plain
	var out []line
	if !r.answered {
		st = faint
		out = append(out, fact("age", unsure, "%s old, of boot id %s", duration.Compact(rd.p.Now.Sub(r.local.At)), escape.Controls(s.Incarnation.String())))
	}
	out = append(out, fact("phase", st, "%s", escape.Controls(s.Phase)), fact("up", st, "%s", duration.Compact(rd.p.Now.Sub(s.Started))))

	ready := "yes"
	if !s.Ready {
		ready = "no"
	}
	out = append(out, fact("ready", st, "%s", ready))
	for i, x := range s.Reasons {
		if i == 5 {
			out = append(out, fact("", faint, "and %d more reasons", len(s.Reasons)-i))
			break
		}
		out = append(out, continuation(joining, x.Code+": "+x.String(), w)...)
	}

	if s.Claim != nil {
		out = append(out, fact("drain", draining, "claimed by %s, ends in %s", escape.Controls(s.Claim.By), escape.Controls(s.Claim.EndsIn)))
	}
	if s.Space != nil {
		out = append(out, fact("disk", st, "%s free of %s", bytesize.Compact(float64(s.Space.Available)), bytesize.Compact(float64(s.Space.Total))))
	}
	if s.Certificate != nil {
		out = append(out, fact("certificate", st, "expires in %s, %s", duration.Compact(s.Certificate.Sub(rd.p.Now)), rd.p.clock(*s.Certificate, "2006-01-02")))
	}
	out = append(out, rd.renewalLines(s.Renewal, st, w)...)
	if u := s.Process; u != nil {
		out = append(out, fact("process", st, "CPU %s, memory %s", percentText(r.cpu), bytesize.Compact(float64(u.MemoryBytes))), fact("connections", st, "%d", u.Connections))
	}

	q := &s.Requests
	out = append(out,
		fact("requests", st, "%s/s, p99 %s", amount(r.local.Rate), secondsText(r.local.P99)),
		fact("since start", st, "%s answered, %s refused, max %s", amount(float64(q.Answered)), amount(float64(q.RefusedSum())), secondsText(float64(q.LongestMicros)/1e6)))
	return slices.Concat(out, rd.latencyLines(s, st), rd.handshakeLines(r, st))
}

// renewalLines renders the state of an automatic certificate. r may be nil.
func (rd renderer) renewalLines(r *api.RenewalStatus, st style, w int) (out []line) {
	if r == nil {
		return nil
	}
	if r.IssuedBy != "" {
		out = append(out, fact("renewal", st, "in %s, signed by %s", duration.Compact(max(r.Next.Sub(rd.p.Now), 0)), escape.Controls(r.IssuedBy)))
	}
	if r.Problem != "" {
		out = append(out, continuation(bad, "not renewed: "+r.Problem, w)...)
	}
	if r.Unsaved != "" {
		out = append(out, continuation(bad, "only in memory: "+r.Unsaved, w)...)
	}
	if r.Issuer {
		out = append(out, fact("issuer", st, "signs certificates"))
	}
	return out
}

// handshakeLines renders the latest TLS handshake that each client or peer has made with node r.
func (rd renderer) handshakeLines(r *nodeRow, st style) []line {
	last := api.LastHandshakes(&r.local.Status)
	if len(last) == 0 {
		return nil
	}
	out := []line{{}, heading("last handshakes")}
	for _, h := range last {
		own := st
		end := "expires in " + duration.Compact(h.NotAfter.Sub(rd.p.Now))
		switch {
		case rd.p.Now.After(h.NotAfter):
			own = faint
			end = "expired"
		case rd.p.Now.After(h.DueAt):
			own = moving
			end = "due, " + end
		}
		age := duration.Compact(h.Age() + rd.p.Now.Sub(r.local.At))
		out = append(out, fact(age+" ago", own, "%s, %s, from %s", escape.Controls(certrules.Holder(h.Identity)), end, escape.Controls(h.Issuer)))
	}
	return out
}

func secondsText(n float64) string {
	if math.IsNaN(n) {
		return none
	}
	return duration.Compact(time.Duration(n * float64(time.Second)))
}

// wrap breaks text into lines of at most w cells, between words if possible.
func wrap(text string, w int) []string {
	words := strings.Fields(text)
	if len(words) == 0 {
		return nil
	}
	return strings.Split(ansi.Wrap(strings.Join(words, " "), max(w, 10), ""), "\n")
}

// tableDetail renders the detail view of a table.
func (rd renderer) tableDetail(w, h int) []line {
	t := rd.selectedTable()
	if t == nil {
		return []line{{}, fact("", faint, "table %s is not there any more, or not here yet; esc goes back", rd.table)}
	}
	return rd.tableLines(t, w, h)
}

func (rd renderer) tableLines(t *api.Table, w, h int) []line {
	symbol, st := rd.tableSymbol(t.State)
	word := string(t.State)
	if rd.p.stale() {
		symbol = "?"
		st = unsure
		word = "stale, was " + word
	}

	commitIndex := none
	if t.Frontier != nil {
		commitIndex = strconv.FormatUint(*t.Frontier, 10)
	}
	reads, rows, size := usageTexts(t.Usage)

	out := []line{
		heading("table %s", escape.Controls(t.Name)),
		fact("state", st, "%s %s", symbol, word),
		fact("owner", plain, "%s in term %d", phrase.OrDash(escape.Controls(t.Owner)), t.Term),
		fact("prefers node", plain, "%s", phrase.OrDash(escape.Controls(t.Place))),
		fact("id", plain, "%s", t.ID),
		fact("commit index", plain, "%s", commitIndex),
		fact("size", plain, "%s in %s rows", size, rows),
		fact("reads/s", plain, "%s", reads),
	}
	if t.ZonesInForce != "" {
		out = append(out, fact("prefers zone", plain, "%s", escape.Controls(string(t.ZonesInForce))))
	}
	if t.ReadOnly {
		out = append(out, fact("writes", draining, "refused: the table is read-only"))
	}
	out = slices.Concat(out, limitLines(t), activityLines(t), rd.lockLines(w))

	out = append(out, line{}, rd.replicaHead())
	for i := range t.Replicas {
		out = append(out, rd.replicaLine(t, &t.Replicas[i]))
	}
	out = append(out, line{})
	out = append(out, rd.tableCharts(t, w, h-len(out)-6)...)
	return append(out, rd.tableEvents(t)...)
}

func (rd renderer) replicaHead() line {
	var l line
	l.add(faint, "  %s  %s  %s  %s", fit("REPLICA ON", 12, false, ""), fit("LAG", 6, true, ""), fit("DELAY", 7, true, ""), "STATE")
	return l
}

// replicaLine renders a replica and its lag. The lag is shown in log entries, and also as a time,
// which is estimated from the table's write rate.
func (rd renderer) replicaLine(t *api.Table, r *api.Replica) line {
	var l line
	st := plain
	what := "follows"
	switch {
	case !r.Live:
		st = bad
		what = rd.th.glyph("✗", "x") + " its node is down"
	case r.Leaving:
		st = moving
		what = "goes once the table can do without it"
	case !r.Voter:
		st = joining
		what = "+ catches up"
	case r.Node == t.Owner:
		st = good
		what = rd.th.glyph("●", "*") + " owns"
	}

	lag := none
	late := none
	if r.Lag != nil {
		lag = amount(float64(*r.Lag))
		switch rate := orNaN(t.Writes); {
		case *r.Lag == 0:
			late = "0"
		case rate > 0:
			late = "~" + secondsText(float64(*r.Lag)/rate)
		}
	}

	l.add(strong, "  %s", fit(escape.Controls(r.Node), 12, false, rd.th.ellipsis()))
	l.add(plain, "  %s  %s  ", fit(lag, 6, true, ""), fit(late, 7, true, ""))
	l.add(st, "%s", what)
	return l
}

// Two charts need besideWidth cells to stand side by side, or belowHeight lines to be stacked.
const (
	besideWidth = 100
	belowHeight = 12
)

// tableCharts renders charts of a table's write rate and latency. room is the approximate number of
// lines available. The charts stand side by side if the screen is wide enough, and are otherwise
// stacked. If that does not fit either, the latency is shown only as a number.
func (rd renderer) tableCharts(t *api.Table, w, room int) []line {
	series := rd.p.Tables[t.ID]
	writes := chartData{
		head:   "WRITES",
		now:    amount(orNaN(t.Writes)) + "/s",
		series: series.Writes,
		text:   amount,
		scale:  &rd.scales[0],
	}
	late := chartData{
		head:   "P99 OF WRITES",
		now:    secondsText(orNaN(t.P99)),
		series: series.P99,
		text:   secondsText,
		scale:  &rd.scales[1],
	}
	switch {
	case w >= besideWidth:
		h := max(3, min(8, room))
		return beside(rd.chart(writes, w/2-1, h), rd.chart(late, w/2-1, h), w/2)
	case room >= belowHeight:
		h := min(8, room/2-1)
		return append(append(rd.chart(writes, w, h), line{}), rd.chart(late, w, h)...)
	}
	return append(rd.chart(writes, w, max(3, min(8, room))), rd.chart(late, w, 0)...)
}

// beside joins two blocks of lines; the right block starts at column at.
func beside(left, right []line, at int) []line {
	out := make([]line, max(len(left), len(right)))
	for i := range out {
		if i < len(left) {
			out[i] = left[i]
		}
		if i < len(right) {
			out[i].add(plain, "%s", strings.Repeat(" ", max(0, at-out[i].width())))
			out[i].parts = append(out[i].parts, right[i].parts...)
		}
	}
	return out
}

// chartData is the content of a chart.
type chartData struct {
	head, now string
	series    []float64
	text      func(float64) string // formats a value
	scale     *float64             // the fixed maximum; 0 until it is set
}

// chart draws a series on a scale from 0 to its largest value. If the user has fixed the scales,
// the chart keeps the maximum that it had at that moment.
func (rd renderer) chart(c chartData, w, h int) []line {
	top := peak(c.series)
	how := "up to"
	if rd.scalesFixed {
		how = "fixed at"
		if *c.scale == 0 {
			*c.scale = top
		}
		top = *c.scale
	}

	var head line
	head.add(faint, "  %s ", c.head)
	head.add(plain, "%s", c.now)
	if top > 0 {
		head.add(faint, "  %s %s", how, c.text(top))
	}
	out := []line{head}
	if w < tinyWidth || h < 1 || top == 0 {
		return out
	}

	for _, row := range chart(c.series, min(w-4, 120), h, top, rd.th.columns()) {
		out = append(out, lineOf(good, "  %s", row))
	}
	return out
}

// tableEvents renders the newest events of a table.
func (rd renderer) tableEvents(t *api.Table) []line {
	out := []line{{}, lineOf(faint, "  LAST EVENTS")}
	for i := len(rd.p.Events) - 1; i >= 0 && len(out) < 12; i-- {
		e := &rd.p.Events[i]
		if slices.Contains(e.Tables, t.Name) {
			out = append(out, rd.eventLine(e))
		}
	}
	if len(out) == 2 {
		return nil
	}
	return out
}
