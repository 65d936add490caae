package overview

import (
	"fmt"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"tidal/node/api"
	"tidal/node/internal/format/wire"
	"tidal/node/internal/placement/directory"
	"tidal/node/internal/state/meta"
)

func inc(node string, start uint64) api.Incarnation { return api.Incarnation{Node: node, Start: start} }

// fixed is the Overview of node a over a cluster that the test describes.
type fixed struct {
	*Overview
	Metadata // for the methods that no test calls

	view         *meta.View
	silent, full string // names of nodes
}

func newFixed(v *meta.View) *fixed {
	c := &fixed{view: v}
	c.Overview = New(Options{
		Node: "a", Metadata: c, Peers: c, Placement: c, Directory: directory.New(), Head: func() api.Status { return api.Status{} },
	})
	return c
}

func (c *fixed) View() *meta.View                         { return c.view }
func (c *fixed) Draining() bool                           { return false }
func (c *fixed) Heard(node string) bool                   { return !strings.Contains(c.silent, node) }
func (c *fixed) DiskFull(node string) bool                { return node == c.full }
func (c *fixed) DownText(string) string                   { return "" }
func (c *fixed) Unreached() []string                      { return nil }
func (c *fixed) Places() (map[api.TableID]string, uint64) { return nil, 1 }
func (c *fixed) PinnedBy(api.TableID, string) string      { return "" }

// Leases do not end while the metadata has no leader, so a table
// whose replicas are mostly silent has no quorum, whatever the leases say.
func TestTableWithSilentMajorityHasNoQuorum(t *testing.T) {
	for silent, want := range map[string]api.TableState{
		"": api.TableServing, "c": api.TableDegraded, "b": api.TableUnsure, "bc": api.TableNoQuorum,
	} {
		c := manyTables(2) // the second one is owned by b
		c.silent = silent
		s, err := c.Window(t.Context(), api.TableQuery{Limit: 9}, nil)
		if err != nil {
			t.Fatal(err)
		}
		if got := s.Tables[1].State; got != want && (want != api.TableServing || got != api.TableMoving) {
			t.Errorf("%q silent: %s, want %s", silent, got, want)
		}
	}
}

// The window counts the failures that writes survive, and names broken tables
// that the query does not select.
func TestWindowCountsToleratedFailures(t *testing.T) {
	for _, tc := range []struct {
		silent, full string
		want         api.Tolerance
		noQuorum     int // tables that are named
	}{
		{"", "", api.Tolerance{Failures: 1}, 0},
		{"c", "", api.Tolerance{AtRisk: 2}, 0},
		{"", "b", api.Tolerance{AtRisk: 2}, 0},
		{"c", "b", api.Tolerance{Failures: -1, DiskFull: 2}, 0},
		{"bc", "", api.Tolerance{Failures: -1}, 2}, // also the table that this node owns
	} {
		c := manyTables(2)
		c.silent = tc.silent
		c.full = tc.full
		s, err := c.Window(t.Context(), api.TableQuery{}, nil)
		if err != nil {
			t.Fatal(err)
		}
		if w := s.Window; *w.Tolerance != tc.want || len(w.Broken[api.TableNoQuorum]) != tc.noQuorum {
			t.Errorf("%+v: %+v, %v", tc, *w.Tolerance, w.Broken)
		}
	}
}

// The size is the owner's, on disk if it reports that. The reads are those of all replicas, and a table
// whose owner reports nothing comes last.
func TestWindowShowsOwnersSizeAndAllReads(t *testing.T) {
	c := manyTables(3)
	nodes := c.samples.last[len(c.samples.last)-1].nodes
	nodes["a"] = nodeReport{usage: usages{2: {Bytes: 10}, 3: {Partial: true, Reads: new(2.0)}}}
	nodes["b"] = nodeReport{usage: usages{3: {Rows: 4, Bytes: 5, DiskBytes: new(uint64(20)), Reads: new(5.0)}}}
	s, err := c.Window(t.Context(), api.TableQuery{Sort: "-size", Limit: 3}, nil)
	if err != nil {
		t.Fatal(err)
	}
	for i, want := range []*api.TableUsage{{Rows: 4, Bytes: 5, DiskBytes: new(uint64(20)), Reads: new(7.0)}, {Bytes: 10}, nil} {
		if got := s.Tables[i].Usage; !reflect.DeepEqual(got, want) {
			t.Errorf("row %d: %+v, want %+v", i, got, want)
		}
	}
}

func TestWindowShowsOwnersRevisionAndTheWatchesOfAllNodes(t *testing.T) {
	c := manyTables(3)
	nodes := c.samples.last[len(c.samples.last)-1].nodes
	nodes["a"] = nodeReport{activity: activities{2: {Revision: 5}, 3: {Revision: 8, Leases: 9, Watches: 2, WatchLag: 7}, 4: {Watches: 1}}}
	nodes["b"] = nodeReport{activity: activities{3: {Revision: 9, Leases: 1, Watches: 3, WatchLag: 1}}}
	s, err := c.Window(t.Context(), api.TableQuery{Sort: "-behind", Limit: 3}, nil)
	if err != nil {
		t.Fatal(err)
	}
	for i, want := range []*api.TableActivity{{Revision: 9, Leases: 1, Watches: 5, WatchLag: 7}, {Revision: 5}, nil} {
		if got := s.Tables[i].Activity; !reflect.DeepEqual(got, want) {
			t.Errorf("row %d: %+v, want %+v", i, got, want)
		}
	}
}

// A sample can be older than a node's start, because it is taken only twice in a second.
func TestLinkIsNotBrokenIfTheSampleIsOlderThanThePeer(t *testing.T) {
	for _, hasRestarted := range []bool{false, true} {
		c := manyTables(2)
		newest := c.samples.last[len(c.samples.last)-1]
		newest.nodes["b"] = nodeReport{unreached: "c"}

		sampledView := &meta.View{Leases: slices.Clone(c.view.Leases)}
		if hasRestarted {
			sampledView.Leases[2].Incarnation.Start--
		}
		newest.view = sampledView

		s, err := c.Window(t.Context(), api.TableQuery{}, nil)
		if err != nil {
			t.Fatal(err)
		}
		reportsLink := strings.Contains(fmt.Sprint(s.Window.Findings), "node b cannot reach c")
		if reportsLink == hasRestarted {
			t.Errorf("c has restarted: %t; the findings are %v", hasRestarted, s.Window.Findings)
		}
	}
}

// Sampling runs only while somebody asks, so the first status has a single sample.
func TestFirstSampleShowsABrokenLink(t *testing.T) {
	c := manyTables(2)
	c.samples.last = c.samples.last[len(c.samples.last)-1:]
	c.samples.last[0].nodes["b"] = nodeReport{unreached: "c"}
	c.samples.last[0].view = c.view

	s, err := c.Window(t.Context(), api.TableQuery{}, nil)
	if err != nil || !strings.Contains(fmt.Sprint(s.Window.Findings), "node b cannot reach c") {
		t.Errorf("the findings are %v: %v", s.Window.Findings, err)
	}
}

func FuzzActivities(f *testing.F) {
	f.Add(appendActivities(nil, activities{2: {Revision: 7, Closed: true}, 9: {Watches: 1}}))
	f.Fuzz(func(t *testing.T, b []byte) {
		all, _, err := readActivities(b)
		if again, _, failed := readActivities(appendActivities(nil, all)); err == nil && (failed != nil || !reflect.DeepEqual(again, all)) {
			t.Errorf("%v is read back as %v: %v", all, again, failed)
		}
	})
}

func FuzzDiskSizes(f *testing.F) {
	f.Add(appendDiskSizes(nil, usages{2: {DiskBytes: new(uint64(7))}, 9: {DiskBytes: new(uint64(0))}}))
	f.Fuzz(func(t *testing.T, b []byte) {
		all := usages{2: {}}
		if _, err := readDiskSizes(b, all); len(all) != 1 {
			t.Errorf("the sizes add a table: %v, %v", all, err)
		}
	})
}

func FuzzUsedSizes(f *testing.F) {
	f.Add(appendUsedSizes(nil, usages{2: {Used: new(uint64(7)), Full: true}, 9: {Used: new(uint64(0))}}))
	f.Fuzz(func(t *testing.T, b []byte) {
		all, again := usages{2: {}}, usages{2: {}}
		_, err := readUsedSizes(b, all)
		if _, failed := readUsedSizes(appendUsedSizes(nil, all), again); failed != nil || !reflect.DeepEqual(again, all) {
			t.Errorf("%v (%v) is read back as %v: %v", all, err, again, failed)
		}
	})
}

func FuzzUsages(f *testing.F) {
	f.Add(appendUsages(nil, usages{2: {Rows: 7, Bytes: 90, Reads: new(2.5)}, 9: {Partial: true}}))
	f.Fuzz(func(t *testing.T, b []byte) {
		all, _, err := readUsages(b)
		if err != nil {
			return
		}
		if again, _, err := readUsages(appendUsages(nil, all)); err != nil || len(again) != len(all) {
			t.Errorf("%d usages are read back as %d: %v", len(all), len(again), err)
		}
	})
}

// TestElectionsAreNoWrites: entries of a table whose owner has timed no write are not counted
// as writes.
func TestElectionsAreNoWrites(t *testing.T) {
	c := manyTables(3)
	written := c.View().Tables[1].ID
	newest := c.samples.last[len(c.samples.last)-1]
	for node, s := range newest.nodes {
		s.p99 = map[api.TableID]time.Duration{}
		if node == "b" {
			s.p99[written] = time.Millisecond
		}
		newest.nodes[node] = s
	}
	s, err := c.Window(t.Context(), api.TableQuery{Limit: 9}, nil)
	if err != nil {
		t.Fatal(err)
	}
	for _, x := range s.Tables {
		if x.Writes == nil || (*x.Writes > 0) != (x.ID == written) {
			t.Errorf("table %s: %v writes a second", x.Name, x.Writes)
		}
	}
}

// manyTables returns a cluster of three nodes with many tables and sampled positions.
func manyTables(n int) *fixed {
	v := &meta.View{}
	for _, node := range []string{"a", "b", "c"} {
		v.Members = append(v.Members, wire.Member{Node: node, Voter: true})
		v.Leases = append(v.Leases, wire.Lease{Incarnation: inc(node, 5)})
	}
	for i := range n {
		t := &wire.Table{ID: api.TableID(i + 2), Name: fmt.Sprintf("t%05d", i)}
		for k, node := range []string{"a", "b", "c"} {
			t.Replicas = append(t.Replicas, wire.Replica{Node: node, ID: uint64(3*i + k), Voter: true})
		}
		v.Tables = append(v.Tables, t)
	}
	c := newFixed(v)
	for i, t := range v.Tables {
		by := inc([]string{"a", "b", "c"}[i%3], 5)
		c.o.Directory.Heartbeat(by, &wire.Heartbeat{Owned: []wire.Owned{{Table: t.ID, Term: 4}}})
	}
	for k := range samplesKept {
		c.samples.add(sampleAt(v, uint64(k)))
	}
	return c
}

// sampleAt returns a sample with every table at the given index.
func sampleAt(v *meta.View, index uint64) *sample {
	at := time.Now().Add(time.Hour + time.Duration(index)*sampleInterval) // it stays fresh
	g := &sample{at: at, view: v, nodes: map[string]nodeReport{}}
	for _, node := range []string{"a", "b", "c"} {
		s := nodeReport{}
		for _, t := range v.Tables {
			s.all = append(s.all, position{table: t.ID, commit: index, applied: index})
		}
		g.nodes[node] = s
	}
	g.highest = highest(g.nodes)
	return g
}

// TestWindowAllocatesNothingPerTable: polling 10,000 tables twice a second must not create garbage per table.
func TestWindowAllocatesNothingPerTable(t *testing.T) {
	few, many := manyTables(10), manyTables(5000)
	measure := func(c *fixed) float64 {
		return testing.AllocsPerRun(5, func() {
			c.cache.last = nil
			if _, err := c.Window(t.Context(), api.TableQuery{Sort: "-lag", Limit: 5}, nil); err != nil {
				t.Fatal(err)
			}
		})
	}
	if a, b := measure(few), measure(many); b > a+10 {
		t.Errorf("a window of 10 tables allocates %.0f times, one of 5,000 %.0f times", a, b)
	}
}

func TestIndexFollowsItsSources(t *testing.T) {
	c := manyTables(3)
	scan := func() []string {
		t.Helper()
		c.cache.last = nil
		s, err := c.Window(t.Context(), api.TableQuery{Limit: 9}, nil)
		if err != nil {
			t.Fatal(err)
		}
		var out []string
		for _, x := range s.Tables {
			out = append(out, fmt.Sprintf("%s by %s in %d on %d", x.Name, x.Owner, x.Term, len(x.Replicas)))
		}
		return out
	}
	is := func(what string, want ...string) {
		t.Helper()
		if got := scan(); !reflect.DeepEqual(got, want) {
			t.Errorf("%s: %q, want %q", what, got, want)
		}
	}
	is("at first", "t00000 by a in 4 on 3", "t00001 by b in 4 on 3", "t00002 by c in 4 on 3")
	c.o.Directory.Heartbeat(inc("c", 5), &wire.Heartbeat{Owned: []wire.Owned{{Table: 2, Term: 5}}})
	is("c owns another", "t00000 by c in 5 on 3", "t00001 by b in 4 on 3", "t00002 by c in 4 on 3")
	c.o.Directory.Heartbeat(inc("b", 5), &wire.Heartbeat{Gone: []api.TableID{3}})
	is("b owns none", "t00000 by c in 5 on 3", "t00001 by  in 0 on 3", "t00002 by c in 4 on 3")
	v := *c.View()
	v.Tables = v.Tables[:2:2]
	v.Leases = v.Leases[:2]
	c.view = &v
	is("c is dead, and a table is dropped", "t00000 by  in 0 on 3", "t00001 by  in 0 on 3")
	c.o.Directory.DropOlder("c", inc("c", 6))
	v.Leases = append(v.Leases[:2:2], wire.Lease{Incarnation: inc("c", 6)})
	c.view = &v
	is("c is back, and owns nothing", "t00000 by  in 0 on 3", "t00001 by  in 0 on 3")
}

// This test checks the round trip of a node's report.
func TestReportSurvivesRoundTrip(t *testing.T) {
	s := nodeReport{
		all:      []position{{table: 2, commit: 7, applied: 5}, {table: 1 << 60, commit: 1 << 50, applied: 1}},
		p99:      map[api.TableID]time.Duration{2: 1500 * time.Microsecond, 1 << 60: time.Hour},
		usage:    usages{2: {Rows: 7, Bytes: 1 << 40, DiskBytes: new(uint64(1 << 41)), Reads: new(2.5), Used: new(uint64(9)), Full: true}, 1 << 60: {Partial: true}},
		activity: activities{2: {Revision: 1 << 40, Compacted: 2, Watches: 3, WatchLag: 4, Leases: 5, Locks: 6, Waiters: 7}, 9: {Closed: true}},
	}
	s.unreached = "b c"
	b := appendReport(nil, s)
	got, err := readReport(append(b, "later"...))
	if err != nil || !reflect.DeepEqual(got, s) {
		t.Errorf("%v: %+v", err, got)
	}
	for n := range b {
		if _, err := readReport(b[:n]); err == nil {
			t.Errorf("cut at %d of %d bytes: %v", n, len(b), err)
		}
	}
}

func BenchmarkWindow(b *testing.B) {
	c := manyTables(10_000)
	b.ReportAllocs()
	for b.Loop() {
		c.cache.last = nil
		if _, err := c.Window(b.Context(), api.TableQuery{Sort: "-lag", Limit: 80}, nil); err != nil {
			b.Fatal(err)
		}
	}
}

func BenchmarkStandings(b *testing.B) {
	c := manyTables(10_000)
	newest, _ := c.samples.pair(time.Now())
	s := newest.nodes["b"]
	b.ReportAllocs()
	for b.Loop() {
		got, err := readReport(appendReport(nil, s))
		if err != nil || len(got.all) != len(s.all) {
			b.Fatal(err)
		}
		highest(newest.nodes)
	}
}

// When an owner steps down, a stale announcement of its predecessor causes no event.
func TestStaleOwnershipCausesNoEvent(t *testing.T) {
	c := manyTables(1)
	var told []string
	c.o.Events = func(e api.Event) { told = append(told, e.From+">"+e.To) }
	id := c.view.Tables[0].ID
	was := &observation{view: c.View(), owners: map[api.TableID]directory.Owner{}}
	for _, o := range []directory.Owner{{Node: "c", Term: 1}, {Node: "a", Term: 2}, {Node: "c", Term: 1}, {Node: "", Term: 0}, {Node: "a", Term: 3}, {Node: "c", Term: 4}} {
		now := &observation{view: c.View(), owners: map[api.TableID]directory.Owner{id: o}}
		c.emitOwners(was, now)
		was = now
	}
	if want := []string{">c", "c>a", "a>c"}; !slices.Equal(told, want) {
		t.Errorf("it emitted %q, want %q", told, want)
	}
}

func TestOnlyANewTableHadNoOwner(t *testing.T) {
	c := manyTables(2)
	var told []string
	c.o.Events = func(e api.Event) {
		if e.Kind == api.EventOwner {
			told = append(told, e.Tables[0]+": "+e.Why)
		}
	}
	started := *c.view
	started.Tables = started.Tables[:1]
	old, created, b := c.view.Tables[0].ID, c.view.Tables[1].ID, directory.Owner{Node: "b", Term: 4}
	was := &observation{view: &meta.View{}}
	for i, now := range []*observation{
		{view: &started, owners: map[api.TableID]directory.Owner{}}, // no heartbeat has arrived yet
		{view: c.view, owners: map[api.TableID]directory.Owner{old: b}},
		{view: c.view, owners: map[api.TableID]directory.Owner{old: b, created: b}},
	} {
		c.emitChanges(was, now, i == 0)
		was = now
	}
	if want := []string{"t00000: found so", "t00001: it had none"}; !slices.Equal(told, want) {
		t.Errorf("it emitted %q, want %q", told, want)
	}
}
