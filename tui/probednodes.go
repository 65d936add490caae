package tui

import (
	"context"
	"fmt"
	"maps"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"tidal/node/api"
	"tidal/node/kit/bytesize"
	"tidal/node/kit/duration"
	"tidal/node/kit/escape"
	"tidal/node/kit/sleep"
	"tidal/roll/recipe/probed"
)

// This file follows the nodes of another system, such as etcd, and renders their list and their details.

func (p *Picture) probedRows(th *theme) []nodeRow {
	rows := make([]nodeRow, len(p.probed.Nodes))
	for i := range rows {
		n := &p.probed.Nodes[i]
		row := nodeRow{
			probed:      n,
			id:          escape.Controls(n.Node),
			state:       api.MemberState(n.State),
			why:         escape.Controls(n.Why),
			meta:        escape.Controls(n.RoleText()),
			version:     escape.Controls(n.Version),
			zone:        escape.Controls(n.Zone),
			address:     escape.Controls(n.Address),
			incarnation: escape.Controls(n.Incarnation),
			lag:         orNaN(n.Lag),
			cert:        math.NaN(),
		}
		if n.Expires != nil {
			row.cert = n.Expires.Sub(p.Now).Seconds()
		}
		row.style, row.symbol = stateLook(th, row.state)
		rows[i] = row
	}
	return rows
}

// isAsking reports whether the Prober has yet to learn a node's state, or whether a node may stop.
// It is always false for a tidal cluster.
func (p *Picture) isAsking() bool {
	return p.probed != nil && slices.ContainsFunc(p.probed.Nodes, func(n probed.Node) bool { return n.State == probed.Asking || n.MayStop == nil })
}

// probedColumns returns the columns for a width of w cells. Any spare width goes to the column MAY
// STOP, which explains why a node must not stop.
func (rd renderer) probedColumns(rows []nodeRow, w int) []column {
	const leastStopWidth, mostCellWidth = 8, 16
	cols := []column{
		{id: "name", title: "NODE", width: rd.nameWidth(rows)},
		{id: "state", title: "STATE", width: 12},
		{id: "role", title: "ROLE", width: 8, rank: 1},
		{id: "version", title: "VERSION", width: 7, rank: 3},
		{id: "lag", title: "LAG", width: 6, right: true, rank: 2},
		{id: "cert", title: "CERT", width: 5, right: true, rank: 4},
	}
	if rd.p.hasShards() {
		cols = append(cols, column{title: "SHARD", width: 5, rank: 5})
	}
	if rd.p.hasDatabases() {
		cols = append(cols, column{title: "DB OF QUOTA", width: 11, right: true, rank: 5})
	}
	cols = append(cols, column{title: "MAY STOP", width: leastStopWidth, most: w})

	for i := range rows {
		for k, c := range rd.probedCells(&rows[i])[:len(cols)-1] {
			cols[k].width = max(cols[k].width, min(width(c.text), mostCellWidth))
		}
	}
	return cols
}

func (rd renderer) probedCells(r *nodeRow) []cell {
	n := r.probed
	value := func(probe probed.Probe, text string, st style) cell {
		if n.IsUnknown(probe) {
			st = moving
		} else if r.style == unsure || r.style == bad {
			st = faint
		}
		return cell{n.Cell(probe, text), st}
	}

	roleStyle := plain
	if n.Role == "leader" {
		roleStyle = accent
	}
	cert := value(probed.Certificate, secondsText(r.cert), plain)
	if r.cert <= 0 {
		cert = cell{"over", bad}
	} else if n.ExpiresSoon {
		cert.style = moving
	}

	cells := []cell{
		{r.id, nameStyle(r)},
		{r.symbol + " " + stateText(r), r.style},
		value(probed.Leader, r.meta, roleStyle),
		value(probed.Version, r.version, plain),
		value(probed.Lag, shortLag(r.lag, rd.p.probed.LagUnit), plain),
		cert,
	}
	if rd.p.hasShards() {
		cells = append(cells, value(probed.Group, escape.Controls(n.Group), plain))
	}
	if rd.p.hasDatabases() {
		cells = append(cells, databaseCell(n.Database))
	}

	return append(cells, cell{escape.Controls(n.StopText()), stopStyle(n)})
}

// hasShards reports whether the nodes are divided into groups that hold different data, as in Valkey Cluster.
func (p *Picture) hasShards() bool {
	return slices.ContainsFunc(p.probed.Nodes, func(n probed.Node) bool { return n.Group != "" })
}

func (p *Picture) hasDatabases() bool {
	return slices.ContainsFunc(p.probed.Nodes, func(n probed.Node) bool { return n.Database != nil })
}

// databaseCell shows the size of a database with the share of its quota, such as "1.5 GiB 75%".
func databaseCell(database *probed.Database) cell {
	const nearlyFullPercent = 80

	switch {
	case database == nil:
		return cell{"-", faint}
	case database.QuotaBytes == 0:
		return cell{bytesize.Compact(float64(database.Bytes)), plain}
	}

	percent := 100 * database.Bytes / database.QuotaBytes
	text := fmt.Sprintf("%s %3d%%", bytesize.Compact(float64(database.Bytes)), percent)
	if percent >= nearlyFullPercent {
		return cell{text, moving}
	}

	return cell{text, plain}
}

// cutStopReasons renders, in a width of w cells, the reasons that are too long for the column MAY STOP. Nodes with the
// same reason share a paragraph.
func cutStopReasons(rows []nodeRow, columnWidth, w int) []line {
	var reasons []string
	nodesByReason := map[string][]string{}
	for i := range rows {
		reason := escape.Controls(rows[i].probed.StopText())
		if width(reason) <= columnWidth {
			continue
		}
		if nodesByReason[reason] == nil {
			reasons = append(reasons, reason)
		}
		nodesByReason[reason] = append(nodesByReason[reason], rows[i].id)
	}

	var out []line
	for _, reason := range reasons {
		out = append(out, line{})
		question := "may " + strings.Join(nodesByReason[reason], " or ") + " stop? "
		for _, text := range wrap(question+strings.TrimPrefix(reason, "? "), w-gutter) {
			out = append(out, lineOf(plain, "  %s", text))
		}
	}
	return out
}

// withoutExponent writes a number such as 1.79893873171e+09, which is how etcd's metrics give its start time, in full.
// It returns any other text as it is.
func withoutExponent(text string) string {
	number, err := strconv.ParseFloat(text, 64)
	if err != nil || !strings.Contains(text, "e+") {
		return text
	}
	return strconv.FormatFloat(number, 'f', -1, 64)
}

func shortLag(lag float64, unit string) string {
	switch {
	case math.IsNaN(lag):
		return ""
	case unit == "bytes":
		return bytesize.Compact(lag)
	}
	return amount(lag) + " " + escape.Controls(unit)
}

func stopStyle(n *probed.Node) style {
	switch {
	case n.MayStop == nil:
		return unsure
	case *n.MayStop:
		return good
	}
	return draining
}

// probedLines renders the details of a node, including the full text of reasons that the list
// truncates.
func (rd renderer) probedLines(r *nodeRow, w int) []line {
	n := r.probed
	out := []line{heading("node %s", r.id)}
	add := func(name string, st style, text string) {
		for _, part := range wrap(escape.Controls(text), w-17) {
			out = append(out, fact(name, st, "%s", part))
			name = ""
		}
	}

	add("state", r.style, r.symbol+" "+stateText(r))
	add("", plain, n.Why)
	add("may stop", stopStyle(n), n.StopText())
	add("role", plain, n.Cell(probed.Leader, n.RoleText()))
	add("version", plain, n.Cell(probed.Version, n.Version))
	add("lag", plain, n.Cell(probed.Lag, n.LagText(rd.p.probed.LagUnit)))
	if n.Expires != nil {
		add("certificate", plain, "valid until "+rd.p.clock(*n.Expires, time.DateTime))
	}

	if n.Database != nil && n.Database.QuotaBytes > 0 {
		add("database", plain, bytesize.Compact(float64(n.Database.Bytes))+" of a quota of "+bytesize.Compact(float64(n.Database.QuotaBytes)))
	}
	add("host", plain, n.Address)
	add("zone", plain, n.Zone)
	add("group", plain, n.Group)
	add("boot id", plain, withoutExponent(n.Incarnation))
	if n.State != probed.Asking {
		add("probed", faint, duration.Compact(n.Age.Truncate(time.Second))+" ago")
	}

	if len(n.Unknown) > 0 {
		out = append(out, line{}, heading("probes without an answer"))
	}
	for _, probe := range slices.Sorted(maps.Keys(n.Unknown)) {
		add(string(probe), moving, n.Unknown[probe])
	}
	return out
}

// offers reports whether the view v is available. The views of tables and clients exist only for
// tidal clusters.
func (vs *viewState) offers(v view) bool {
	return vs.o.Prober == nil || (v != viewTables && v != viewClients)
}

// needsTidal reports whether a key, or its hint in the footer, is only for tidal's own clusters.
func needsTidal(hint string) bool {
	key, _, _ := strings.Cut(hint, " ")
	return hint == "enter its tables" || slices.Contains([]string{"2", "t", "6", "d", "u", "o"}, key)
}

func probedHelpLines() []string {
	return []string{
		"1 3 4 5, tab     nodes, events, rolls, problems",
		"j k, arrows      move;  g G first and last",
		"enter            open a node, with its whole reasons;  esc goes back",
		"/                filter: db  role=leader  state!=serving  lag>1000",
		"s S, r           sort by the next, the previous column; reverse",
		"p                freeze the screen; the probes and a roll go on",
		"y                copy the boot id, the event or the problem",
		"R                start a roll, pause it, resume it; it asks first",
		"L                let the selected node lead; it asks first",
		"ctrl-z, q        to the background; quit",
		"",
		"nodes     ● serving   + not-ready   - restarting   ✗ down",
		"          ? stale: its probe hangs   ? unknown: its probe cannot run",
		"values    ? its probe gives no answer   - there is none",
		"may stop  whether the checks of a roll would let it stop now",
	}
}

// Prober provides the data of a cluster of another system, such as etcd, in place of a Source. The
// screen then shows its nodes, events, rolls and problems. It is for the tidal command only.
type Prober interface {
	// Run probes the nodes until ctx ends.
	Run(ctx context.Context)
	// Snapshot returns the latest answers and the findings, the worst first. It must not block.
	Snapshot() (probed.Cluster, []api.Finding)
}

// eventProbe is the kind of event for a change that the probes have detected. The event's Why field
// holds the whole text to show.
const eventProbe api.EventKind = "probe"

// runProbes keeps the picture current from a Prober until ctx ends.
func (f *feed) runProbes(ctx context.Context, prober Prober) {
	f.tasks.Go(func() { prober.Run(ctx) })
	f.tasks.Go(func() {
		for ctx.Err() == nil {
			cluster, findings := prober.Snapshot()
			f.mu.Lock()
			f.mu.picture.setProbed(&cluster, findings, time.Now())
			f.mu.Unlock()
			sleep.For(ctx, frameEvery)
		}
	})
}

// setProbed stores a Prober's snapshot, and adds an event for each node that has changed since the
// previous snapshot.
func (p *Picture) setProbed(cluster *probed.Cluster, findings []api.Finding, now time.Time) {
	for i := 0; p.probed != nil && i < len(cluster.Nodes); i++ {
		node := &cluster.Nodes[i]
		if change := describeChange(&p.probed.Nodes[i], node); change != "" {
			p.Events = append(p.Events[max(0, len(p.Events)-eventsHeld):], api.Event{
				ID:     strconv.FormatInt(now.UnixNano(), 10) + node.Node,
				Time:   now,
				Kind:   eventProbe,
				Member: node.Node,
				Why:    "node " + node.Node + " " + change,
			})
		}
	}
	for i := range findings {
		findings[i].Text = escape.Controls(findings[i].Text)
	}
	p.probed = cluster
	p.probedFindings = findings
	p.Status = &api.Status{Cluster: cluster.Name}
	p.At = now
}

// describeChange describes how a node has changed, in words that follow its name, such as "serves
// again". It returns "" if there is nothing to report.
func describeChange(before, now *probed.Node) string {
	asRole := ""
	if now.Role != "" {
		asRole = " as " + now.RoleText()
	}
	switch {
	case before.State == probed.Asking:
		return ""
	case now.State != before.State && now.State == probed.Serving:
		return "serves again" + asRole
	case now.State != before.State && now.State == probed.Restarting:
		return "is out of service for the roll"
	case now.State != before.State:
		return "is " + string(now.State) + ": " + now.Why
	case now.State != probed.Serving:
		return ""
	case now.Incarnation != before.Incarnation:
		return "has restarted, and serves" + asRole
	case now.RoleText() != before.RoleText() && now.Role != "":
		return "now serves" + asRole
	}
	return ""
}
