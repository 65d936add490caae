package tui

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"tidal/node/api"
	"tidal/node/kit/bytesize"
	"tidal/node/kit/duration"
	"tidal/node/kit/escape"
	"tidal/node/kit/phrase"
)

// busiestFirst is the default order of clients.
const busiestFirst = "-load"

// idleShown is the time for which an idle client stays in the list after its last request.
const idleShown = time.Minute

func clientColumns() []column {
	return []column{
		{id: "client", title: "CLIENT", width: 32},
		{id: "table", title: "TABLE", width: 12, rank: 0},
		{id: "load", title: "LOAD", width: 5, right: true, rank: 0},
		{id: "requests", title: "REQ/S", width: 6, right: true, rank: 1},
		{id: "writes", title: "WRITES", width: 7, right: true, rank: 4},
		{id: "bytes", title: "BYTES/S", width: 7, right: true, rank: 2},
		{id: "p99", title: "P99", width: 5, right: true, rank: 2},
		{id: "refused", title: "REFUSED", width: 7, right: true, rank: 1},
		{title: "MOSTLY WITH", width: 17, rank: 5},
		{id: "watches", title: "WATCHES", width: 7, right: true, rank: 4},
		{id: "behind", title: "BEHIND", width: 6, right: true, rank: 3},
		{id: "address", title: "ADDRESS", width: 21, rank: 6},
	}
}

// clientRows returns the clients, filtered and sorted.
func (vs *viewState) clientRows() []api.ClientTraffic {
	f, _ := api.ParseFilter(vs.clients.filter, api.TrafficColumns()) // typeFilter has validated it
	t := api.Traffic{Clients: slices.Clone(vs.p.content.traffic.Clients)}
	t.Clients = slices.DeleteFunc(t.Clients, func(c api.ClientTraffic) bool {
		return isIdle(&c) && !c.Last.IsZero() && vs.p.Now.Sub(c.Last) > idleShown
	})
	if !f.Empty() {
		t.Clients = slices.DeleteFunc(t.Clients, func(c api.ClientTraffic) bool { return !f.Match(c.Client, c.Field) })
	}
	_ = t.Sort(vs.clients.sort) // cannot fail, because the user can select only valid columns
	return t.Clients
}

func isIdle(c *api.ClientTraffic) bool { return c.Requests == 0 && c.Watches == 0 && c.Load == 0 }

func clientKey(c *api.ClientTraffic) string { return c.Client + "/" + c.Table }

// clientsHeight returns how many of the body's lines go to the list of clients. Up to a third are
// reserved for the slow requests.
func (vs *viewState) clientsHeight(body int) int {
	const headLines, leastBody = 2, 9
	slow := len(vs.p.content.traffic.Slow)
	if slow == 0 || body < leastBody {
		return body
	}
	return body - min(slow+headLines, body/3)
}

// syncClients keeps the cursor on the same client when the rows move.
func (m *model) syncClients(body int) {
	rows := m.clientRows()
	m.clients.sync(len(rows), m.clientsHeight(body)-1-len(m.trafficNotes()), func(key string) (int, bool) {
		i := slices.IndexFunc(rows, func(c api.ClientTraffic) bool { return clientKey(&c) == key })
		return i, i >= 0
	}, func(i int) string { return clientKey(&rows[i]) })
}

// trafficNotes returns a note about the nodes that have failed to report their clients. It returns
// nil if all nodes have answered.
func (vs *viewState) trafficNotes() []string {
	c := &vs.p.content
	if c.err == nil {
		return nil
	}
	return []string{escape.Controls("without the clients of " + strings.Join(c.traffic.missing, ", ") + ": " + c.err.Error())}
}

// selectedClient returns the client under the cursor, or nil.
func (vs *viewState) selectedClient() *api.ClientTraffic {
	if rows := vs.clientRows(); vs.clients.index < len(rows) {
		return &rows[vs.clients.index]
	}
	return nil
}

// clientList renders the list of clients, and below it the latest slow requests.
func (rd renderer) clientList(w, h int) []string {
	rows := rd.clientRows()
	cols := clientColumns()

	name := len("CLIENT") + 1
	table := len("TABLE") + 1
	for i := range rows {
		name = max(name, width(escape.Controls(rows[i].Client)))
		table = max(table, width(escape.Controls(rows[i].Table)))
	}
	cols[0].width = min(name+1, cols[0].width)
	cols[1].width = min(table, cols[1].width)
	cols[1].most = table
	chosen, widths := chooseColumns(cols, w, min(name, max(12, w/6)))

	out := []string{rd.th.draw(rd.th.heading(cols, chosen, widths, rd.clients.sort), w, false)}
	for _, note := range rd.trafficNotes() {
		out = append(out, rd.empty(w, note))
	}
	switch {
	case len(rows) > 0:
	case !rd.p.content.read:
		out = append(out, rd.empty(w, "asking the nodes"))
	case rd.clients.filter != "":
		out = append(out, rd.empty(w, "no client matches the filter; esc clears it"))
	default:
		out = append(out, rd.empty(w, "no client has sent a request for rows in the last minute"))
	}

	for i := rd.clients.top; i < min(len(rows), rd.clients.top+rd.clients.height); i++ {
		out = append(out, rd.th.draw(rd.th.row(cols, clientCells(&rows[i]), chosen, widths, i == rd.clients.index), w, false))
	}
	return append(out, rd.slowList(w, h-len(out))...)
}

func clientCells(c *api.ClientTraffic) []cell {
	rest := plain
	if isIdle(c) {
		rest = faint
	}
	refused := rest
	behind := rest
	if c.Recent.RefusedSum() > 0 {
		refused = bad
	}
	if c.WatchesBehind > 0 {
		behind = moving
	}

	number := func(column string) float64 { return c.Field(column).Number }
	return []cell{
		{cmp.Or(escape.Controls(c.Client), "(others)"), strong},
		{phrase.OrDash(escape.Controls(c.Table)), rest},
		{amount(c.Load), rest},
		{amount(c.Requests), rest},
		{amount(c.Writes), rest},
		{bytesize.Compact(number("bytes")), rest},
		{secondsText(number("p99")), rest},
		{amount(number("refused")), refused},
		{phrase.OrDash(escape.Controls(string(c.MainRefusal()))), refused},
		{amount(number("watches")), rest},
		{amount(number("behind")), behind},
		{phrase.OrDash(escape.Controls(c.Address)), faint},
	}
}

// slowList renders the latest slow requests in up to h lines.
func (rd renderer) slowList(w, h int) []string {
	slow := rd.p.content.traffic.Slow
	if h < 3 || len(slow) == 0 {
		return nil
	}
	slow = slow[:min(len(slow), h-2)]

	cols := []column{
		{title: "SLOW AT", width: 8},
		{title: "CLIENT", width: 6, rank: 0},
		{title: "TABLE", width: 5, rank: 2},
		{title: "OP", width: 7, rank: 3},
		{title: "TOOK", width: 5, right: true, rank: 0},
		{title: "WHERE IT WAITED", width: 20, most: w / 4, rank: 1},
		{title: "VIA", width: 6, rank: 5},
		{title: "KEY", width: 10, most: w / 5, rank: 4},
	}
	for i := range slow {
		cols[1].most = max(cols[1].most, width(escape.Controls(slow[i].Client)))
		cols[2].most = max(cols[2].most, width(escape.Controls(slow[i].Table)))
	}
	const reservedForName = 12
	cols[1].width = max(cols[1].width, min(cols[1].most, reservedForName))
	cols[2].width = max(cols[2].width, min(cols[2].most, reservedForName))

	chosen, widths := chooseColumns(cols, w, cols[0].width)
	out := []string{"", rd.th.draw(rd.th.heading(cols, chosen, widths, ""), w, false)}
	for i := range slow {
		r := &slow[i]
		cells := []cell{
			{rd.p.clock(r.Time, time.TimeOnly), faint},
			{escape.Controls(r.Client), strong},
			{phrase.OrDash(escape.Controls(r.Table)), plain},
			{phrase.OrDash(escape.Controls(r.Op)), plain},
			{duration.Compact(time.Duration(r.Micros) * time.Microsecond), moving},
			{stagesText(r.Stages), plain},
			{escape.Controls(r.Node), faint},
			{phrase.OrDash(escape.Controls(r.Key)), faint},
		}
		out = append(out, rd.th.draw(rd.th.row(cols, cells, chosen, widths, false), w, false))
	}
	return out
}

func stagesText(stages []api.Stage) string {
	parts := make([]string, len(stages))
	for i, s := range stages {
		parts[i] = escape.Controls(s.Name) + " " + duration.Compact(time.Duration(s.Micros)*time.Microsecond)
	}
	return strings.Join(parts, ", ")
}
