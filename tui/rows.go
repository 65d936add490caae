package tui

import (
	"math"
	"slices"
	"strings"
	"time"

	"tidal/node/api"
	"tidal/node/kit/bytesize"
	"tidal/node/kit/duration"
	"tidal/node/kit/escape"
	"tidal/node/kit/phrase"
)

func nodeColumns() []column {
	return []column{
		{id: "name", title: "NODE", width: 32},
		{id: "state", title: "STATE", width: 13, rank: 0},
		{id: "lease", title: "LEASE", width: 6, right: true, rank: 0},
		{id: "owned", title: "OWNS", width: 6, right: true, rank: 1},
		{id: "held", title: "HOLDS", width: 6, right: true, rank: 6},
		{id: "meta", title: "META", width: 7, rank: 1},
		{id: "requests", title: "REQ/S", width: 6, right: true, rank: 2},
		{id: "p99", title: "P99", width: 6, right: true, rank: 2},
		{id: "refused", title: "REFUSED", width: 7, right: true, rank: 1},
		{id: "cpu", title: "CPU", width: 5, right: true, rank: 3},
		{id: "memory", title: "MEM", width: 6, right: true, rank: 3},
		{id: "sync", title: "SYNC", width: 5, right: true, rank: 2},
		{id: "rtt", title: "RTT", width: 5, right: true, rank: 2},
		{id: "connections", title: "CONNS", width: 5, right: true, rank: 4},
		{id: "disk", title: "FREE", width: 5, right: true, rank: 5},
		{id: "cert", title: "CERT", width: 5, right: true, rank: 5},
		{id: "up", title: "UP", width: 5, right: true, rank: 5},
		{id: "zone", title: "ZONE", width: 8, rank: 7},
		{id: "version", title: "VERSION", width: 10, rank: 4},
		{id: "incarnation", title: "INCARNATION", width: 18, rank: 6},
		{id: "address", title: "ADDRESS", width: 30, rank: 8},
		{id: "lag", title: "LAG", width: 5, right: true, rank: 0},
	}
}

// lagBesideLease reorders a node's columns or cells, so that LAG comes right after LEASE instead of
// last. Only the screen uses this order. In output for scripts, LAG stays last.
func lagBesideLease[T column | cell](all []T) []T {
	const afterLease = 3
	last := len(all) - 1
	return slices.Insert(all[:last], afterLease, all[last])
}

// nodeLayout returns the columns of the list of nodes, and a function that gives a row's cells.
func (rd renderer) nodeLayout(rows []nodeRow, w int) ([]column, func(*nodeRow) []cell) {
	if rd.p.probed != nil {
		return rd.probedColumns(rows, w), rd.probedCells
	}
	cols := lagBesideLease(forPerson(nodeColumns()))
	if versions := rd.versions(); len(versions) > 1 { // an upgrade is under way
		c := &cols[slices.IndexFunc(cols, func(c column) bool { return c.id == "version" })]
		c.rank = 0
		c.width = len(c.title)
		for _, v := range versions {
			c.width = min(max(c.width, width(v)), 24)
		}
	}
	return cols, func(r *nodeRow) []cell { return lagBesideLease(nodeCells(r)) }
}

// nodeList renders the list of nodes. With hasPane, each line is filled up to the width w.
func (rd renderer) nodeList(w, h int, hasPane bool) []string {
	rows := rd.nodeRows()
	cols, cellsOfRow := rd.nodeLayout(rows, w)
	chosen, widths := chooseColumns(columnsBeside(cols, hasPane), w, rd.nameWidth(rows))
	out := []string{rd.th.draw(rd.th.heading(cols, chosen, widths, rd.nodes.sort), w, hasPane)}
	if len(rows) == 0 {
		text := "no node is a member yet"
		if rd.nodes.filter != "" {
			text = "no node matches the filter; esc clears it"
		}
		return append(out, rd.empty(w, text))
	}
	for i := rd.nodes.top; i < min(len(rows), rd.nodes.top+h-1); i++ {
		l := rd.th.row(cols, cellsOfRow(&rows[i]), chosen, widths, i == rd.nodes.index)
		out = append(out, rd.th.draw(l, w, hasPane))
	}

	// The lines below the nodes go first to what the screen has had to cut, and only then to recent events.
	explanations := rd.pauseLines(w)
	if rd.p.probed != nil {
		explanations = append(explanations, cutStopReasons(rows, widths[len(widths)-1], w)...)
	}
	for _, l := range explanations[:min(len(explanations), max(h-len(out), 0))] {
		out = append(out, rd.th.draw(l, w, hasPane))
	}
	for _, l := range rd.latest(h - len(out)) {
		out = append(out, rd.th.draw(l, w, hasPane))
	}
	return out
}

// versions returns the distinct versions of the nodes.
func (vs *viewState) versions() (all []string) {
	for _, r := range vs.p.nodes(&vs.th) {
		if r.version != "" && !slices.Contains(all, r.version) {
			all = append(all, r.version)
		}
	}
	return all
}

// latest renders the most recent events, if there is room.
func (rd renderer) latest(room int) []line {
	if room < 4 || len(rd.p.Events) == 0 {
		return nil
	}
	out := []line{{}, lineOf(faint, "  WHAT HAPPENED LAST")}
	for _, e := range slices.Backward(rd.p.Events) {
		if len(out) == room {
			break
		}
		if !isDetail(&e) {
			out = append(out, rd.eventLine(&e))
		}
	}
	return out
}

func (rd renderer) eventLine(e *api.Event) line {
	l := lineOf(faint, "  %s  ", rd.p.clock(e.Time, "15:04:05"))
	l.add(eventStyle(e), "%s", sentence(e))
	return l
}

// nameWidth returns the minimum width of the name column.
func (rd renderer) nameWidth(rows []nodeRow) int {
	n := 6
	for _, r := range rows {
		n = max(n, width(r.id))
	}
	return min(n, 16)
}

func nodeCells(r *nodeRow) []cell {
	rest := plain
	if r.style == unsure || r.style == bad {
		rest = faint
	}

	refused := cell{amount(r.refused), rest}
	if r.answered && r.local.Refused > 0 {
		refused.style = bad
	}
	lease := cell{secondsText(r.lease), rest}
	if r.lease < 1 {
		lease.style = moving
	}
	free := cell{percentText(100 * r.space), rest}
	if r.low {
		free.style = bad
	}
	cert := cell{secondsText(r.cert), rest}
	if r.cert <= 0 {
		cert = cell{"over", bad}
	} else if r.cert < r.local.Status.CertificateMargin().Seconds() {
		cert.style = moving
	}
	meta := cell{r.meta, rest}
	if r.meta == "leader" && rest == plain {
		meta.style = accent
	}

	return []cell{
		{r.id, nameStyle(r)},
		{r.symbol + " " + stateText(r), r.style},
		lease,
		{amount(r.owned), rest},
		{amount(r.held), rest},
		meta,
		{amount(r.rate), rest},
		{secondsText(r.p99), rest},
		refused,
		{percentText(r.cpu), rest},
		{bytesize.Compact(r.memory), rest},
		latencyCell(r.sync, slowSync, rest),
		latencyCell(r.roundTrip, slowRoundTrip, rest),
		{amount(r.conns), rest},
		free, cert,
		{secondsText(r.up), rest},
		{phrase.OrDash(r.zone), rest},
		{phrase.OrDash(r.version), rest},
		{phrase.OrDash(r.incarnation), rest},
		{phrase.OrDash(r.address), faint},
		lagCell(r.lag, rest),
	}
}

func nameStyle(r *nodeRow) style {
	if r.style == unsure {
		return faint
	}
	return strong
}

// stateText formats a node's state, with the duration if it is stale or down.
func stateText(r *nodeRow) string {
	if r.restarting {
		return "restarting"
	}
	if r.state == api.MemberStale && r.probed != nil {
		return "stale " + duration.Compact(r.probed.Age)
	}
	if r.state == api.MemberStale && r.member.Silent != nil && !r.isPictureStale {
		return "stale " + duration.Compact(time.Duration(*r.member.Silent)*time.Millisecond)
	}
	if r.leaving() {
		return "leaving"
	}
	if !r.down.IsZero() {
		return "down " + duration.Compact(r.downFor)
	}
	return string(r.state)
}

// leaving reports whether the node is being removed, and nothing is wrong with it.
func (r *nodeRow) leaving() bool { return r.member.Leaving && r.state == api.MemberDraining }

func tableColumns() []column {
	return []column{
		{id: "name", title: "TABLE", width: 64},
		{id: "state", title: "STATE", width: 11, rank: 0},
		{id: "owner", title: "OWNER", width: 8, rank: 1},
		{id: "lag", title: "LAG", width: 6, right: true, rank: 1},
		{id: "writes", title: "WRITES", width: 7, right: true, rank: 2},
		{id: "p99", title: "P99", width: 5, right: true, rank: 3},
		{id: "reads", title: "READS", width: 6, right: true, rank: 2},
		{id: "rows", title: "ROWS", width: 6, right: true, rank: 3},
		{id: "size", title: "SIZE", width: 7, right: true, rank: 2},
		{title: "LIMIT", width: 5, right: true},
		{title: "LAST MINUTE", width: 12, rank: 4},
		{id: "replicas", title: "REPLICAS", width: 14, rank: 3},
		{id: "place", title: "PLACE", width: 16, rank: 5},
		{id: "term", title: "TERM", width: 5, right: true, rank: 5},
		{id: "frontier", title: "FRONTIER", width: 12, right: true, rank: 6},
		{id: "id", title: "ID", width: 16, rank: 7},
	}
}

// tableLayout returns the columns of the list of tables, and the number of cells to reserve for the names.
func (rd renderer) tableLayout(w int) (cols []column, nameWidth int) {
	cols = rd.shownTableColumns()
	limit := &cols[slices.IndexFunc(cols, func(c column) bool { return c.title == "LIMIT" })]
	limit.rank = neverShown
	name := 8
	for i := range rd.p.Status.Tables {
		if rd.p.Status.Tables[i].InForce.Size > 0 {
			limit.rank = 2
		}
		name = max(name, width(escape.Controls(rd.p.Status.Tables[i].Name)))
	}
	return cols, min(name, max(10, w/4))
}

// tableList renders the loaded window of the table list. With hasPane, each line is filled up to the width w.
func (rd renderer) tableList(w, h int, hasPane bool) []string {
	cols, nameWidth := rd.tableLayout(w)
	chosen, widths := chooseColumns(columnsBeside(cols, hasPane), w, nameWidth)
	out := []string{rd.th.draw(rd.th.heading(cols, chosen, widths, rd.tables.sort), w, hasPane)}

	n := rd.matched()
	if n == 0 {
		text := "there is no table yet: tidal tables create NAME"
		if rd.tables.filter != "" {
			text = "no table matches the filter; esc clears it"
		}
		return append(out, rd.empty(w, text))
	}

	for i := rd.tables.top; i < min(n, rd.tables.top+h-1); i++ {
		t := rd.tableAt(i)
		if t == nil {
			out = append(out, rd.empty(w, rd.th.ellipsis()))
			continue
		}
		l := rd.th.row(cols, rd.tableCells(t), chosen, widths, i == rd.tables.index)
		out = append(out, rd.th.draw(l, w, hasPane))
	}

	for _, l := range rd.latest(h - len(out)) {
		out = append(out, rd.th.draw(l, w, hasPane))
	}
	return out
}

// tableSymbol returns the symbol and the style of a table's state.
func (rd renderer) tableSymbol(s api.TableState) (string, style) {
	switch s {
	case api.TableServing:
		return rd.th.glyph("●", "*"), good
	case api.TableMoving:
		return rd.th.glyph("»", ">"), moving
	case api.TableClosed:
		return "#", draining
	case api.TableDegraded:
		return "-", draining
	case api.TableUnsure:
		return "?", unsure
	case api.TableNoOwner:
		return rd.th.glyph("✗", "x"), bad
	case api.TableNoQuorum:
		return "!", alarm
	}
	return " ", plain
}

func (rd renderer) tableCells(t *api.Table) []cell {
	symbol, st := rd.tableSymbol(t.State)
	rest := plain
	if rd.p.stale() {
		symbol = "?"
		st = unsure
		rest = faint
	}

	owner := cell{phrase.OrDash(escape.Controls(t.Owner)), rest}
	if t.State == api.TableUnsure || rd.p.stale() {
		owner = cell{phrase.OrDash(escape.Controls(t.Owner)) + "?", faint}
	}
	frontier := none
	if t.Frontier != nil {
		frontier = amount(float64(*t.Frontier))
	}
	reads, rows, size := usageTexts(t.Usage)

	return append([]cell{
		{escape.Controls(t.Name), strong},
		{symbol + " " + string(t.State), st},
		owner,
		lagCell(worstLag(t), rest),
		{amount(orNaN(t.Writes)), rest},
		{secondsText(orNaN(t.P99)), rest},
		{reads, rest},
		{rows, rest},
		{size, rest},
		limitCell(t, rest),
		{bars(lastMinute(rd.p.Tables[t.ID].Writes, rd.o.Interval, 12), 12, rd.th.bars()), good},
		{rd.holders(t), rest},
		{phrase.OrDash(escape.Controls(t.Place)), rest},
		{amount(float64(t.Term)), rest},
		{frontier, rest},
		{t.ID.String(), faint},
	}, activityCells(t.Activity, rest)...)
}

// usageTexts formats a table's usage. Incomplete counts begin with ">".
func usageTexts(u *api.TableUsage) (reads, rows, size string) {
	if u == nil {
		return none, none, none
	}
	bound := ""
	if u.Partial {
		bound = ">"
	}
	size = bound + bytesize.Compact(float64(u.Bytes))
	if u.DiskBytes != nil {
		size = bytesize.Compact(float64(*u.DiskBytes))
	}
	return amount(orNaN(u.Reads)), bound + amount(float64(u.Rows)), size
}

func orNaN[T int64 | float64](n *T) float64 {
	if n == nil {
		return math.NaN()
	}
	return float64(*n)
}

// worstLag returns the largest lag of a table's replicas, or NaN if a replica's lag is unknown.
func worstLag(t *api.Table) (lag float64) {
	for _, r := range t.Replicas {
		lag = max(lag, orNaN(r.Lag))
	}
	return lag
}

func lagCell(entries float64, st style) cell {
	if entries >= 1000 {
		st = moving
	}
	return cell{amount(entries), st}
}

// holders lists the nodes of a table's replicas, marking those that are down, joining or leaving.
func (vs *viewState) holders(t *api.Table) string {
	var out []string
	for _, r := range t.Replicas {
		name := escape.Controls(r.Node)
		switch {
		case !r.Live:
			name += vs.th.glyph("✗", "x")
		case r.Leaving:
			name += "-"
		case !r.Voter:
			name += "+"
		}
		out = append(out, name)
	}
	slices.Sort(out)
	return strings.Join(out, " ")
}

func eventColumns() []column {
	return []column{
		{title: "WHAT", width: 400},
		{title: "TIME", width: 12, rank: 0},
		{title: "KIND", width: 13, rank: 1},
		{title: "TOLD BY", width: 8, rank: 2},
	}
}

// eventList renders the list of events, the newest first.
func (rd renderer) eventList(w, h int) []string {
	rows := rd.eventRows()
	cols := eventColumns()
	chosen, widths := chooseColumns(cols, w, min(60, max(10, w-2)))
	if len(chosen) > 1 { // move the description to the last column
		chosen = append(chosen[1:], chosen[0])
		widths = append(widths[1:], widths[0])
	}

	out := []string{rd.th.draw(rd.th.heading(cols, chosen, widths, ""), w, false)}
	if len(rows) == 0 {
		text := "nothing has happened yet"
		if rd.events.filter != "" {
			text = "no event matches the filter; esc clears it"
		}
		return append(out, rd.empty(w, text))
	}

	for i := rd.events.top; i < min(len(rows), rd.events.top+h-1); i++ {
		e := &rows[i]
		cells := []cell{
			{sentence(e), eventStyle(e)},
			{rd.p.clock(e.Time, "15:04:05.000"), faint},
			{string(e.Kind), faint},
			{escape.Controls(e.Node), faint},
		}
		out = append(out, rd.th.draw(rd.th.row(cols, cells, chosen, widths, i == rd.events.index), w, false))
	}
	return out
}

func eventStyle(e *api.Event) style {
	switch e.Kind {
	case api.EventLeaseEnded:
		if e.Why == "not renewed" {
			return bad
		}
		return draining
	case api.EventRefused, api.EventNodeRefused, api.EventFenced, api.EventForbidden:
		return bad
	case api.EventCertificateDue, api.EventTableFull:
		return draining
	case api.EventMetaLeader:
		if e.To == "" {
			return bad
		}
		return joining
	case api.EventOwner:
		if e.From == "" || e.Why == "to its place" {
			return plain
		}
		return moving
	case api.EventMove, api.EventMetaVoters:
		return moving
	case api.EventLease, api.EventUndrained, api.EventNodeJoined, api.EventNodeStaying:
		return good
	case api.EventDraining, api.EventClaim, api.EventAbandoned, api.EventNodeLeaving, api.EventNodeRemoved:
		return draining
	case api.EventSnapshot, api.EventReplicas:
		return joining
	case api.EventGap, api.EventHeartbeat, api.EventPhase, api.EventTableCreated, api.EventTableDropped, api.EventAdmin:
	}
	return plain
}
