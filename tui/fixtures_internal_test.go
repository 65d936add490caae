package tui

import (
	"fmt"
	"math"
	"strings"
	"testing"
	"time"

	tea "github.com/charmbracelet/bubbletea"

	"tidal/node/api"
)

// at is the time of all tests.
var at = time.Date(2026, 5, 1, 3, 0, 0, 0, time.UTC)

// fixed is a pictureSource with constant data that records its queries.
type fixed struct {
	p     Picture
	query api.TableQuery
	// brokenTables stands in for the names from the window, unless it is nil.
	brokenTables map[api.TableState][]string
}

func (f *fixed) snapshot(now time.Time) Picture {
	p := f.p
	p.Now, p.Query = now, f.query
	return p
}

func (f *fixed) setQuery(q api.TableQuery) {
	f.query = q
	f.page()
}

func (*fixed) setFocus(focus) {}

// page shows the window that was asked for, as a node does.
func (f *fixed) page() {
	if f.p.Status == nil || f.p.Status.Window == nil {
		return
	}
	all := sampleTables(f.p.Status.Window.Total)
	w := *f.p.Status.Window
	w.Matched, w.Offset = len(all), max(0, min(f.query.Offset, len(all)-f.query.Limit))
	if f.query.Follow != nil {
		for i, t := range all {
			if t.ID == *f.query.Follow {
				w.Offset = max(0, min(max(w.Offset, i-f.query.Limit+1), i))
			}
		}
	}
	s := *f.p.Status
	s.Tables = all[w.Offset:min(len(all), w.Offset+f.query.Limit)]
	w.Broken = map[api.TableState][]string{}
	for _, table := range s.Tables {
		if len(w.Broken[table.State]) < api.NamedTables {
			w.Broken[table.State] = append(w.Broken[table.State], table.Name)
		}
	}
	if f.brokenTables != nil {
		w.Broken = f.brokenTables
	}
	s.Window = &w
	f.p.Status = &s
}

func incarnation(node string, start uint64) api.Incarnation {
	return api.Incarnation{Node: node, Start: start, Suffix: 0x3f2a9c1b}
}

// names returns table names, ordinary and hostile.
func names() []string {
	return []string{
		"orders", "sessions", "users", "注文テーブル", "👩‍👩‍👧‍👦-family", "e\u0301tat", "evil\x1b[2J\x1b]52;c;aGk=\x07", "line\nbreak", "rtl\u202etxt",
		strings.Repeat("n", 64), "कषि", "audit",
	}
}

func sampleTables(n int) []api.Table {
	var all []api.Table
	for i := range n {
		name := fmt.Sprintf("table-%05d", i)
		if i < len(names()) {
			name = names()[i]
		}
		owner := string(rune('a' + i%3))
		t := api.Table{
			Name: name, ID: api.TableID(0xfedcba9876543210 + uint64(i)), Owner: owner, Place: owner, Term: uint64(4 + i), State: api.TableServing,
			Frontier: new(uint64(1)<<60 + uint64(i)), Writes: new(float64(i) * 37.5),
		}
		for _, node := range []string{"a", "b", "c"} {
			r := api.Replica{Node: node, ID: "7", Voter: true, Live: true, Lag: new(int64(0))}
			if node == "c" {
				r.Live, r.Lag = false, nil
			}
			t.Replicas = append(t.Replicas, r)
		}
		switch {
		case owner == "c":
			t.Owner, t.State = "", api.TableNoOwner
		case i == 1:
			t.Place, t.State = "a", api.TableMoving
		default:
			t.State = api.TableDegraded
		}
		if i%5 != 4 && t.Owner != "" {
			t.P99 = new(0.0009 * float64(1+i))
		}
		if t.Owner != "" {
			t.Usage = &api.TableUsage{Rows: uint64(1+i) * 4100, Bytes: uint64(1+i) * 2_300_000, Partial: i == 1, Reads: new(float64(1+i) * 81)}
		}
		if i == 0 {
			t.History, t.Activity = "1h", &api.TableActivity{Revision: 1e9 + 42, Compacted: 1e9, Watches: 12, WatchLag: 2500, Leases: 31, Locks: 2, Waiters: 4}
		}
		if i == 0 || i == 3 {
			t.InForce.Size, t.Usage.Used, t.Usage.Full = 10e6, new(t.Usage.Bytes), i == 3
		}
		if i == 3 {
			t.Replicas[0].Lag = new(int64(120400))
		}
		all = append(all, t)
	}
	return all
}

// troubledCluster returns a five-node cluster with many problems and the given number of tables.
func troubledCluster(tables int) *fixed {
	f := &fixed{}
	ms := func(n int64) *int64 { return new(n) }
	member := func(node string, silent *int64, l *api.Lease) api.Member {
		m := api.Member{Node: node, Disk: api.DiskID{node[0]}, Address: "https://10.0.0." + node + ":8433", Voter: node < "d", Live: l != nil, Lease: l, Silent: silent}
		if l != nil {
			l.Node, l.Incarnation, l.Address, l.Version, l.Zone = node, incarnation(node, 17), m.Address, "v1.4.0", "z"+node
		}
		return m
	}
	f.p = Picture{
		Cluster: "prod", At: at, From: "https://10.0.0.a:8433", Locals: map[string]Local{}, Tables: map[api.TableID]Series{},
		Status: &api.Status{
			Cluster: "prod", ClusterID: api.ClusterID{1}, Node: "a", MetaLeader: "a", MetaTerm: 7, Time: at,
			Members: []api.Member{
				member("a", nil, &api.Lease{EndsIn: ms(3400)}),
				member("b", ms(40), &api.Lease{EndsIn: ms(2600), Draining: true}),
				member("c", ms(92000), nil),
				member("d", ms(1800), &api.Lease{EndsIn: ms(900)}),
				member("e", ms(60), &api.Lease{EndsIn: ms(3100)}),
			},
			Window: &api.Window{
				Total: tables, Matched: tables, MaxLag: ms(120400), Writes: new(1234.5), Unknown: tables,
				States: map[api.TableState]int{api.TableNoOwner: tables / 3, api.TableDegraded: tables - tables/3},
				Nodes:  map[string]api.Load{"a": {Owned: 14, Held: 40}, "b": {Owned: 2, Held: 40}, "c": {Held: 40}, "e": {}},
			},
		},
	}
	f.p.Status.Members[2].LastVersion = "v1.3.9"
	for _, node := range []string{"a", "b", "e"} {
		l := api.LocalStatus{
			Node: node, Incarnation: incarnation(node, 17), Version: "v1.4.0", Phase: "serving", Ready: true, Started: at.Add(-50 * time.Hour),
			Space: &api.Space{Available: 42e9, Total: 100e9}, Certificate: new(at.Add(90 * 24 * time.Hour)),
			Requests: api.RequestCounts{Answered: 123456, LongestMicros: 210_000, Refused: map[api.Code]uint64{api.CodeNoOwner: 12}},
			Process:  &api.ProcessUsage{MemoryBytes: 312e6, Connections: 58},
			Syncs:    &api.Latency{P50Micros: 900, P99Micros: 3100, LongestMicros: 8000, Doublings: []uint64{0, 0, 40, 900, 200, 9, 1}},
			RoundTrips: map[string]api.Latency{
				"a": {P50Micros: 200, P99Micros: 700, LongestMicros: 900, Doublings: []uint64{20, 300, 40, 4}},
				"d": {P50Micros: 80_000, P99Micros: 140_000, LongestMicros: 1_900_000, Doublings: []uint64{10: 300, 11: 20, 14: 1}},
			},
		}
		switch node {
		case "b":
			l.Claim = &api.Claim{By: "ann@laptop[99]", Epoch: 4, EndsIn: "29.5s"}
		case "e":
			l.Ready, l.Space.Available, l.Certificate = false, 4e9, new(at.Add(50*time.Hour))
			l.Reasons = []api.Reason{{Code: "table-behind", Table: "orders", Detail: "has applied 7 of 1211 entries, and receives a snapshot, of which 37 % are here"}}
		}
		f.p.Locals[node] = Local{Status: l, At: at.Add(-200 * time.Millisecond), Rate: 417.3, Refused: 0, P99: 0.0042, CPU: 0.37}
	}
	for i := range 90 {
		f.p.Writes = append(f.p.Writes, 600+600*math.Sin(float64(i)/7))
	}
	late := make([]float64, 0, 90)
	for i := range 90 {
		late = append(late, 0.002+0.0015*math.Sin(float64(i)/5))
	}
	f.p.Tables[0xfedcba9876543210] = Series{Writes: append(f.p.Writes[:40:40], math.NaN(), math.Inf(1), 1e300, 3), P99: append(late, math.NaN())}
	inc := incarnation("c", 17)
	for i, e := range []api.Event{
		{Kind: api.EventLease, Member: "c", Incarnation: &inc},
		{Kind: api.EventTableCreated, Tables: []string{"orders"}, Count: 1},
		{Kind: api.EventSnapshot, Node: "e", Member: "e", Count: 2, Why: "taken"},
		{Kind: api.EventOwner, Tables: []string{"orders", "evil\x1b[2J"}, Count: 3333, From: "c", To: "a", Why: "c is silent"},
		{Kind: api.EventLeaseEnded, Member: "c", Incarnation: &inc, Why: "not renewed"},
		{Kind: api.EventMetaLeader, From: "c", To: "a", Term: 7},
		{Kind: api.EventRefused, Member: "b", Node: "b", Count: 12, Why: "no-owner", Tables: []string{"orders"}},
	} {
		e.ID, e.Time = api.EventID(incarnation("a", 17), uint64(i+1)), at.Add(time.Duration(i-90)*time.Second)
		if e.Node == "" {
			e.Node = "a"
		}
		f.p.Events = append(f.p.Events, e)
	}
	f.p.content = content{focus: focus{view: viewClients}, read: true, traffic: sampleTraffic()}
	f.p.RollsAt = at
	f.p.Rolls = []api.Roll{
		{ID: 7, Epoch: 12, Status: api.RollPaused, By: "ann@laptop[99]", Why: "node c does not come back", Began: at.Add(-5 * time.Minute), Changed: at.Add(-time.Minute)},
		{ID: 6, Status: api.RollDone, By: "ci\x1b[2J", Began: at.Add(-72 * time.Hour), Changed: at.Add(-72*time.Hour + 95*time.Second)},
		{ID: 5, Status: api.RollAborted, By: "ann", Why: "asked to", Began: at.Add(-90 * time.Hour), Changed: at.Add(-89 * time.Hour)},
	}
	newest := f.p.Rolls[0]
	for _, n := range []api.RollNode{{Node: "a", State: "done"}, {Node: "c", State: "stop", Note: "it has no lease"}, {Node: "e", State: "check"}} {
		n.Steps = []api.RollStep{{State: n.State, At: at.Add(-2 * time.Minute)}}
		newest.Nodes = append(newest.Nodes, n)
	}
	f.p.Roll = &newest
	return f
}

// sampleTraffic has a flood, a watch that is behind, and quiet clients.
func sampleTraffic() (t traffic) {
	recent := api.RequestCounts{Answered: 9, LongestMicros: 120_000, Buckets: []api.RequestBucket{{Bucket: api.BucketOf(120_000), Count: 9}}}
	for i, table := range names() {
		t.Clients = append(t.Clients, api.ClientTraffic{
			Client: fmt.Sprint("app-", i), Table: table, Address: "10.0.3.7:51712", Load: 0.01 * float64(i), Requests: float64(i), Sent: 900 * float64(i), Recent: recent,
		})
	}
	flood, late := &t.Clients[1], &t.Clients[2]
	flood.Client, flood.Load, flood.Requests, flood.Writes, flood.Received = "crawler", 31.6, 912, 900, 3.5e6
	flood.Refused, flood.Recent.Refused = map[api.Code]uint64{"table-limit": 4210}, map[api.Code]uint64{"table-limit": 80}
	late.Load, late.Watches, late.WatchesBehind, late.WatchLag = 2, 3, 2, 2500
	for i, key := range []string{"2026/114", "evil\x1b[2J"} {
		t.Slow = append(t.Slow, api.SlowRequest{
			Time: at.Add(-time.Duration(i) * time.Minute), Node: "a", Client: "crawler", Table: "sessions", Op: "put", Key: key, Micros: 1_900_000,
			Stages: []api.Stage{{Name: "commit", Micros: 1_800_000}, {Name: "queue", Micros: 60_000}},
		})
	}
	return t
}

// healthyCluster is a cluster of three in which all is well.
func healthyCluster() *fixed {
	f := troubledCluster(6)
	s := *f.p.Status
	s.Members = append([]api.Member{}, s.Members[:3]...)
	for i := range s.Members {
		m := &s.Members[i]
		l := &api.Lease{Node: m.Node, Incarnation: incarnation(m.Node, 17), Address: m.Address, Version: "v1.4.0", EndsIn: new(int64(3000 + 100*i))}
		m.Live, m.Lease, m.Silent = true, l, new(int64(30))
		local := f.p.Locals["a"]
		local.Status.Node, local.Status.Incarnation = m.Node, l.Incarnation
		f.p.Locals[m.Node] = local
	}
	s.Window = &api.Window{
		Total: 6, Matched: 6, MaxLag: new(int64(0)), Writes: new(1234.5), States: map[api.TableState]int{api.TableServing: 6},
		Tolerance: &api.Tolerance{Failures: 1},
		Nodes:     map[string]api.Load{"a": {Owned: 2, Held: 6}, "b": {Owned: 2, Held: 6}, "c": {Owned: 2, Held: 6}},
	}
	f.p.Status = &s
	f.p.Rolls, f.p.Roll = nil, nil
	return f
}

// screenOf returns a model of a pictureSource, as it is at a size.
func screenOf(t *testing.T, w pictureSource, theme string, ascii bool, width, height int) *model {
	t.Helper()
	th, err := newTheme(theme, ascii)
	if err != nil {
		t.Fatal(err)
	}
	m := newModel(Options{Cluster: "prod", By: "test", Interval: DefaultInterval, ctx: t.Context()}, th, w)
	m.now = func() time.Time { return at }
	m.Update(tea.WindowSizeMsg{Width: width, Height: height})
	m.settled()
	return m
}

// byName sorts the nodes by name, which puts the cursor on node a.
func (m *model) byName() *model {
	m.nodes.sort = "name"
	m.settled()
	return m
}

// settled refreshes the model with the result of its query.
func (m *model) settled() {
	for range 3 {
		m.Update(tickMsg{})
	}
}

// press presses keys: names of keys in angle brackets, and characters.
func (m *model) press(keys ...string) tea.Cmd {
	var last tea.Cmd
	special := map[string]tea.KeyType{
		"enter": tea.KeyEnter, "esc": tea.KeyEsc, "up": tea.KeyUp, "down": tea.KeyDown, "backspace": tea.KeyBackspace, "tab": tea.KeyTab,
		"ctrl+c": tea.KeyCtrlC, "pgdown": tea.KeyPgDown, "end": tea.KeyEnd, "home": tea.KeyHome,
	}
	for _, k := range keys {
		msg := tea.KeyMsg{Type: tea.KeyRunes, Runes: []rune(k)}
		if kind, ok := special[k]; ok {
			msg = tea.KeyMsg{Type: kind}
		}
		_, last = m.Update(msg)
		m.settled()
	}
	return last
}
