package overview

import (
	"cmp"
	"context"
	"math"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"tidal/node/api"
	"tidal/node/internal/format/wire"
	"tidal/node/kit/plural"
	"tidal/node/kit/sleep"
	"tidal/node/rules/finding"
)

const (
	snapshotTTL     = 100 * time.Millisecond // queries within this time share a snapshot
	firstSampleWait = sampleTimeout + 100*time.Millisecond
)

// tableRow is one table in a snapshot. Unknown numbers are NaN.
type tableRow struct {
	table        *wire.Table
	index        *index
	owner, place int16 // node numbers, or noNode
	state        api.TableState
	term         uint64
	frontier     float64
	confirmed    bool    // the owner reported; followers alone may not know the frontier
	lag          float64 // of the replica furthest behind
	writes       float64
	p99          float64 // write latency in seconds
	rows         float64
	size         float64         // on disk; that of the current rows if the owner reports no other
	counted      *api.TableUsage // by the owner; nil: unknown
	reads        float64
	activity     *api.TableActivity // nil: no history, or unknown
	voters       int
	usable       int // voters that can take a write
	full         int // voters that are unusable only because of a full disk
}

// snapshot holds all tables at one moment, ordered by id.
type snapshot struct {
	at     time.Time
	tables []tableRow
	newest *sample
	window api.Window // the part that is independent of the query
}

// snapshotCache holds the newest snapshot and its indexes.
type snapshotCache struct {
	mu    sync.Mutex
	last  *snapshot
	index *index
	names []int32       // row numbers, sorted by table name
	ids   []api.TableID // the tables for which names is valid
}

// Window returns the cluster's status with one page of tables, including their lag. Unless it is nil, visible
// selects the tables that the client may see. Its errors are *api.Error.
func (ov *Overview) Window(ctx context.Context, q api.TableQuery, visible func(table string) bool) (api.Status, error) {
	column, down, err := q.SortKey()
	if err != nil {
		return api.Status{}, err
	}
	f, err := api.ParseFilter(q.Filter, api.TableFields())
	if err != nil {
		return api.Status{}, err
	}
	change := ov.samples.changed.Wait()
	ov.samples.want()
	if newest, _ := ov.samples.pair(time.Now()); newest == nil && ov.o.Metadata.Formed() {
		sleep.OrWake(ctx, firstSampleWait, change)
	}
	p := ov.snapshot(time.Now())
	s := ov.o.Head()
	dropSilentLeader(&s)
	w := p.window
	names := ov.cache.byName(p)
	if visible != nil {
		names = slices.DeleteFunc(slices.Clone(names), func(i int32) bool { return !visible(p.tables[i].table.Name) })
		w.States, w.Broken = p.statesOf(names)
		w.Findings = slices.Concat(w.Findings, hiddenTableFindings(p.window.States, w.States))
		w.Full = 0
		w.FullTables = nil
		w.Misplaced = &api.Misplaced{}
		for _, i := range names {
			addFull(&w, &p.tables[i])
			addMisplaced(w.Misplaced, &p.tables[i])
		}
	}
	w.Total = len(names)
	order := p.rowOrder(names, f, column, down)
	w.Matched = len(order)
	w.Offset = windowAt(order, p.tables, &q)
	shown := order[w.Offset:min(len(order), w.Offset+q.Limit)]
	of := positionsOf(p.newest)
	s.Tables = make([]api.Table, 0, len(shown))
	for _, i := range shown {
		s.Tables = append(s.Tables, ov.describe(&p.tables[i], of))
	}
	s.Window = &w
	return s, nil
}

// hiddenTableFindings reports the tables that serve nobody, and that a client may not see. Without it, a monitor that has no
// grants would find such a cluster healthy. It gives only their number, which the metrics show too.
func hiddenTableFindings(all, visible map[api.TableState]int) []api.Finding {
	unavailable := 0
	for _, state := range []api.TableState{api.TableNoQuorum, api.TableNoOwner, api.TableUnsure} {
		unavailable += all[state] - visible[state]
	}
	closed := all[api.TableClosed] - visible[api.TableClosed]

	var findings []api.Finding
	if unavailable > 0 {
		text := "no owner serves " + plural.Count(unavailable, "table") + " that this client may not see"
		findings = append(findings, api.Finding{Kind: finding.TableUnavailable, Severe: true, Text: text})
	}
	if closed > 0 {
		text := "an unfinished import or restore has closed " + plural.Count(closed, "table") + " that this client may not see"
		findings = append(findings, api.Finding{Kind: finding.TableClosed, Text: text})
	}
	return findings
}

// statesOf returns the fields States and Broken of a window over some of the tables.
func (p *snapshot) statesOf(rows []int32) (map[api.TableState]int, map[api.TableState][]string) {
	states := map[api.TableState]int{}
	broken := map[api.TableState][]string{}
	for _, i := range rows {
		x := &p.tables[i]
		states[x.state]++
		if x.state.Broken() && len(broken[x.state]) < api.NamedTables {
			broken[x.state] = append(broken[x.state], x.table.Name)
		}
	}
	return states, broken
}

// windowAt returns the query's offset, adjusted as little as possible to include the followed table.
func windowAt(order []int32, tables []tableRow, q *api.TableQuery) int {
	at := max(0, min(q.Offset, len(order)-q.Limit))
	if q.Follow == nil {
		return at
	}
	for i, n := range order {
		if tables[n].table.ID == *q.Follow {
			return max(0, min(max(at, i-q.Limit+1), i))
		}
	}
	return at
}

// snapshot returns a snapshot that is at most snapshotTTL old.
func (ov *Overview) snapshot(now time.Time) *snapshot {
	ov.cache.mu.Lock()
	defer ov.cache.mu.Unlock()
	if p := ov.cache.last; p != nil && now.Sub(p.at) < snapshotTTL {
		return p
	}
	p := ov.takeSnapshot(now)
	ov.cache.last = p
	return p
}

func (ov *Overview) takeSnapshot(now time.Time) *snapshot {
	newest, older := ov.samples.pair(now)
	in := ov.currentIndex()
	p := &snapshot{at: now, newest: newest, tables: make([]tableRow, len(in.view.Tables))}
	p.window = api.Window{States: map[api.TableState]int{}, Nodes: map[string]api.Load{}, Misplaced: &api.Misplaced{}}
	scan := ov.newTableScan(in, newest, older)
	lag := math.NaN()
	writes := math.NaN()
	for i := range p.tables {
		x := &p.tables[i]
		p.window.Unknown += scan.table(x, i)
		x.addUsage(positionsOf(newest))
		x.addActivity(positionsOf(newest))
		// The owner's report may be from before a restore has opened the table.
		wasOpened := x.table.Restore.Index != 0
		reportedClosed := x.activity != nil && x.activity.Closed
		closed := x.table.Restore.Closed || (reportedClosed && !wasOpened)
		if closed && x.state.Rank() < api.TableClosed.Rank() {
			x.state = api.TableClosed
		}
		scan.states[x.state.Rank()]++
		p.addFaults(x)
		addFull(&p.window, x)
		addMisplaced(p.window.Misplaced, x)
		if !math.IsNaN(x.lag) && !(x.lag <= lag) {
			lag = x.lag
		}
		switch {
		case math.IsNaN(x.writes):
		case math.IsNaN(writes):
			writes = x.writes
		default:
			writes += x.writes
		}
	}
	for i := range in.members {
		p.window.Nodes[in.nodes[i]] = scan.now[i].load
	}
	for rank, s := range api.TableStates() {
		if n := scan.states[rank]; n > 0 {
			p.window.States[s] = n
		}
	}
	p.window.MaxLag = optionalInt(lag)
	p.window.Writes = optionalFloat(writes)
	p.window.Findings = slices.Concat(scan.nodeFindings(positionsOf(newest)), scan.zoneFindings(), unfinished(in.view))
	p.window.LagUndecided = scan.undecided
	return p
}

// tally counts the table for its owner, and counts its voters.
func (scan *tableScan) tally(x *tableRow, all []indexedReplica) {
	if x.owner != noNode {
		scan.now[x.owner].load.Owned++
	}
	for _, r := range all {
		if !r.voter {
			continue
		}
		x.voters++
		if n := &scan.now[r.node]; r.current && n.heard && !n.full {
			x.usable++
		} else if r.current && n.heard {
			x.full++
		}
	}
}

// addFaults adds a table to the window's broken tables and to its tolerance.
func (p *snapshot) addFaults(x *tableRow) {
	w := &p.window
	spare := x.usable - (x.voters/2 + 1)
	if w.Tolerance == nil {
		w.Tolerance = &api.Tolerance{Failures: spare}
		w.Broken = map[api.TableState][]string{}
	}
	w.Tolerance.Failures = min(w.Tolerance.Failures, spare)
	switch {
	case spare == 0 && x.usable < x.voters:
		w.Tolerance.AtRisk++
	case spare < 0 && spare+x.full >= 0:
		w.Tolerance.DiskFull++
	}
	if x.state.Broken() && len(w.Broken[x.state]) < api.NamedTables {
		w.Broken[x.state] = append(w.Broken[x.state], x.table.Name)
	}
}

// rowOrder returns the tables that match, sorted; ties are in the order of names.
func (p *snapshot) rowOrder(names []int32, f api.Filter, column string, down bool) []int32 {
	order := make([]int32, 0, len(names))
	for _, i := range names {
		x := &p.tables[i]
		if f.Empty() || f.Match(x.table.Name, x.field) {
			order = append(order, i)
		}
	}
	if column == "name" {
		if down {
			slices.Reverse(order)
		}
		return order
	}
	by := compareBy(column, down)
	compare := func(i, j int32) int { return by(&p.tables[i], &p.tables[j]) }
	if !slices.IsSortedFunc(order, compare) { // often sorted already, as when all lags are 0
		slices.SortStableFunc(order, compare)
	}
	return order
}

// byName returns the row numbers sorted by table name. It sorts again only if the set of tables has changed.
func (p *snapshotCache) byName(of *snapshot) []int32 {
	p.mu.Lock()
	defer p.mu.Unlock()
	same := len(p.names) == len(of.tables) && len(p.ids) == len(of.tables)
	for i := range of.tables {
		same = same && p.ids[i] == of.tables[i].table.ID
		if !same {
			break
		}
	}
	if same {
		return p.names
	}
	p.names = make([]int32, len(of.tables))
	p.ids = make([]api.TableID, len(of.tables))
	for i := range of.tables {
		p.names[i] = int32(i)
		p.ids[i] = of.tables[i].table.ID
	}
	slices.SortFunc(p.names, func(i, j int32) int { return strings.Compare(of.tables[i].table.Name, of.tables[j].table.Name) })
	return p.names
}

// compareBy returns the comparison function of a column. Unknown values sort last.
func compareBy(column string, down bool) func(a, b *tableRow) int {
	text := func(of func(*tableRow) string) func(a, b *tableRow) int {
		return func(a, b *tableRow) int {
			x := of(a)
			y := of(b)
			if x == "" || y == "" || !down {
				return cmp.Or(cmp.Compare(cmp.Compare(len(y), 0), cmp.Compare(len(x), 0)), strings.Compare(x, y))
			}
			return strings.Compare(y, x)
		}
	}
	number := func(of func(*tableRow) float64) func(a, b *tableRow) int {
		return func(a, b *tableRow) int { return api.CompareNumbers(of(a), of(b), down) }
	}
	switch column {
	case "state":
		return number(func(x *tableRow) float64 { return float64(x.state.Rank()) })
	case "owner":
		return text(func(x *tableRow) string { return x.index.name(x.owner) })
	case "place":
		return text(func(x *tableRow) string { return x.index.name(x.place) })
	case "term":
		return number(func(x *tableRow) float64 { return float64(x.term) })
	case "frontier":
		return number(func(x *tableRow) float64 { return x.frontier })
	case "lag":
		return number(func(x *tableRow) float64 { return x.lag })
	case "writes":
		return number(func(x *tableRow) float64 { return x.writes })
	case "p99":
		return number(func(x *tableRow) float64 { return x.p99 })
	case "reads":
		return number(func(x *tableRow) float64 { return x.reads })
	case "rows":
		return number(func(x *tableRow) float64 { return x.rows })
	case "size":
		return number(func(x *tableRow) float64 { return x.size })
	case "replicas":
		return number(func(x *tableRow) float64 { return float64(len(x.table.Replicas)) })
	case "id":
		return number(func(x *tableRow) float64 { return float64(x.table.ID) })
	}
	if of := activityColumn(column); of != nil {
		return number(of)
	}
	return text(func(x *tableRow) string { return x.table.Name })
}

// field returns the value of a filter field.
func (x *tableRow) field(name string) api.Field {
	number := func(n float64) api.Field {
		if math.IsNaN(n) {
			return api.Field{Text: "-", Number: n}
		}
		return api.Field{Text: strconv.FormatFloat(n, 'f', -1, 64), Number: n}
	}
	switch name {
	case "state":
		return api.NoNumber(string(x.state))
	case "owner":
		return api.NoNumber(x.index.name(x.owner))
	case "place":
		return api.NoNumber(x.index.name(x.place))
	case "node":
		return api.Field{Any: x.holders(), Number: math.NaN()}
	case "term":
		return number(float64(x.term))
	case "frontier":
		return number(x.frontier)
	case "lag":
		return number(x.lag)
	case "writes":
		return number(x.writes)
	case "p99":
		return number(x.p99)
	case "reads":
		return number(x.reads)
	case "rows":
		return number(x.rows)
	case "size":
		return number(x.size)
	case "replicas":
		return number(float64(len(x.table.Replicas)))
	}
	if of := activityColumn(name); of != nil {
		return number(of(x))
	}
	return api.NoNumber(x.table.ID.String())
}

func (x *tableRow) holders() []string {
	out := make([]string, 0, len(x.table.Replicas))
	for _, r := range x.table.Replicas {
		out = append(out, r.Node)
	}
	return out
}

func positionsOf(g *sample) map[string]nodeReport {
	if g == nil {
		return nil
	}
	return g.nodes
}

// describe converts a row to its API form.
func (ov *Overview) describe(x *tableRow, of map[string]nodeReport) api.Table {
	t := api.Table{
		Name: x.table.Name, ID: x.table.ID, Owner: x.index.name(x.owner), Term: x.term, Place: x.index.name(x.place), State: x.state,
		Writes: optionalFloat(x.writes), P99: optionalFloat(x.p99), Replicas: ov.o.Metadata.View().Replicas(x.table), Moving: x.table.MoveReason(), Usage: x.usage(),
		History: x.table.History.Public(), ReadOnly: x.table.ReadOnly, Limits: x.table.Limits, Activity: x.activity,
		InForce: ov.o.Metadata.View().LimitsOf(x.table), PreferredZones: x.table.Zones, ZonesInForce: ov.o.Metadata.View().ZonesOf(x.table),
		WantedReplicas: new(x.table.Wanted), Restore: x.table.Restore,
	}
	if n := optionalInt(x.frontier); n != nil {
		u := uint64(*n)
		t.Frontier = &u
	}
	for i := range t.Replicas {
		r := &t.Replicas[i]
		r.Live = r.Live && (r.Node == ov.o.Node || ov.o.Peers.Heard(r.Node))
		p, ok := positionIn(of[r.Node].all, x.table.ID)
		if ok && x.confirmed && r.Live {
			lag := int64(*t.Frontier - min(*t.Frontier, p.applied))
			r.Lag = &lag
		}
	}
	return t
}

func positionIn(list []position, id api.TableID) (position, bool) {
	i, ok := slices.BinarySearchFunc(list, id, func(p position, id api.TableID) int { return cmp.Compare(p.table, id) })
	if !ok {
		return position{}, false
	}
	return list[i], true
}

// dropSilentLeader clears the leader of the metadata if it is silent or has no quorum. Raft keeps
// the last leader until the next election, and without a quorum there is none.
func dropSilentLeader(s *api.Status) {
	heard := slices.ContainsFunc(s.Members, func(m api.Member) bool { return m.Node == s.MetaLeader && s.Hears(&m) })
	if !heard || (s.MetaLeader == s.Node && !s.HearsQuorum()) {
		s.MetaLeader = ""
	}
}

// optionalInt converts n to an integer, or to nil if it is NaN.
func optionalInt(n float64) *int64 {
	if math.IsNaN(n) {
		return nil
	}
	i := int64(n)
	return &i
}

// optionalFloat returns a pointer to n, or nil if it is NaN.
func optionalFloat(n float64) *float64 {
	if math.IsNaN(n) {
		return nil
	}
	return &n
}

// Summary counts all tables by state and finds the largest lag. Unlike Window it queries the other
// nodes at most twice, so that a periodic scrape does not keep sampling active.
func (ov *Overview) Summary(ctx context.Context) api.Window {
	ov.recentSample(ctx)
	if ov.snapshot(time.Now()).window.LagUndecided {
		sleep.For(ctx, rateWindow)
		ov.samples.add(ov.collectOnce(ctx))
	}
	return ov.snapshot(time.Now()).window
}

// recentSample returns the newest sample, and takes one if none is recent.
func (ov *Overview) recentSample(ctx context.Context) *sample {
	newest, _ := ov.samples.pair(time.Now())
	if newest == nil {
		newest = ov.collectOnce(ctx)
		ov.samples.add(newest)
	}
	return newest
}
