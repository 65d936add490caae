package place_test

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"tidal/cmd/tidal/e2e/tier"
	"tidal/node/api"
	"tidal/node/internal/placement/place"
)

func TestChoosePrefersEmptyNodesAndOtherZones(t *testing.T) {
	type c = place.Candidate
	for _, test := range []struct {
		name  string
		nodes []c
		n     int
		want  []string // sorted
	}{
		{"all there is", []c{{Node: "a"}, {Node: "b"}}, 2, []string{"a", "b"}},
		{"a node in each zone", []c{{"a", "1", 0, place.Serving}, {"b", "1", 0, place.Serving}, {"c", "2", 9, place.Serving}, {"d", "3", 9, place.Serving}}, 3, []string{"?", "c", "d"}},
		{"the least loaded of a zone", []c{{"a", "1", 5, place.Serving}, {"b", "1", 4, place.Serving}, {"c", "2", 9, place.Serving}, {"d", "2", 9, place.Serving}, {"e", "2", 8, place.Serving}}, 2, []string{"b", "e"}},
		{"two zones take turns", []c{{"a", "1", 0, place.Serving}, {"b", "1", 1, place.Serving}, {"c", "1", 2, place.Serving}, {"d", "2", 50, place.Serving}, {"e", "2", 60, place.Serving}}, 4, []string{"a", "b", "d", "e"}},
		{"no zones", []c{{"a", "", 3, place.Serving}, {"b", "", 1, place.Serving}, {"c", "", 2, place.Serving}}, 2, []string{"b", "c"}},
		{"none asked", nil, 0, []string{}},
	} {
		before := slices.Clone(test.nodes)
		got, err := place.Choose(test.nodes, test.n, "t")
		slices.Sort(got)
		if len(test.want) > 0 && test.want[0] == "?" {
			got, test.want = got[1:], test.want[1:]
		}
		if err != nil || !slices.Equal(got, test.want) {
			t.Errorf("%s: got %v, %v, want %v", test.name, got, err, test.want)
		}
		if !slices.Equal(before, test.nodes) {
			t.Errorf("%s: the input was changed", test.name)
		}
	}
}

// Equal nodes get equal shares.
func TestChooseSpreadsEvenly(t *testing.T) {
	nodes := []place.Candidate{{Node: "a"}, {Node: "b"}, {Node: "c"}, {Node: "d"}, {Node: "e"}}
	count := map[string]int{}
	for i := range 1000 {
		got, err := place.Choose(nodes, 3, fmt.Sprint("t", i))
		if err != nil {
			t.Fatal(err)
		}
		for _, n := range got {
			count[n]++
		}
	}
	for _, n := range nodes {
		if count[n.Node] < 500 || count[n.Node] > 700 {
			t.Errorf("%s was chosen %d times of 600 expected", n.Node, count[n.Node])
		}
	}
}

func TestChooseRefusesImpossibleReplicaCounts(t *testing.T) {
	_, err := place.Choose([]place.Candidate{{Node: "b"}, {Node: "a"}}, 3, "t")
	want := "3 replicas need 3 nodes that are not leaving, and the cluster has 2 (a, b) (not-enough-nodes): add nodes, or ask for fewer replicas"
	if api.CodeOf(err) != api.CodeNotEnoughNodes || err.Error() != want {
		t.Errorf("got %v", err)
	}
	if _, err := place.Choose(nil, 1, "t"); err == nil || !strings.Contains(err.Error(), "the cluster has none") {
		t.Errorf("got %v", err)
	}
}

// placedTables has tables whose replicas Choose put on the nodes.
func placedTables(t *testing.T, nodes, tables, replicas int) place.Input {
	t.Helper()
	var in place.Input
	cands := make([]place.Candidate, nodes)
	at := map[string]int{}
	for i := range nodes {
		cands[i].Node = fmt.Sprintf("n%02d", i)
		in.Nodes = append(in.Nodes, cands[i].Node)
		at[cands[i].Node] = i
	}
	for i := range tables {
		holders, err := place.Choose(cands, replicas, fmt.Sprint("table", i))
		if err != nil {
			t.Fatal(err)
		}
		for _, h := range holders {
			cands[at[h]].Load++
		}
		in.Tables = append(in.Tables, place.Table{ID: api.TableID(i + 2), Holders: holders})
	}
	return in
}

func without(in place.Input, node string) place.Input {
	in.Nodes = slices.DeleteFunc(slices.Clone(in.Nodes), func(n string) bool { return n == node })
	return in
}

func loads(owners map[api.TableID]string) (count map[string]int, most int) {
	count = map[string]int{}
	for _, n := range owners {
		count[n]++
		most = max(most, count[n])
	}
	return count, most
}

// Where each holder set is the whole cluster the bound is met exactly; elsewhere
// it may be passed by a little.
func TestOwnersAreSpreadEvenly(t *testing.T) {
	for _, w := range []struct{ nodes, tables, replicas, over int }{
		{3, 6, 3, 0},
		{3, 7, 3, 0},
		{3, 1, 3, 0},
		{1, 5, 1, 0},
		{5, 1000, 3, 1},
		{50, 10000, 3, 5},
		{7, 3, 3, 0},
	} {
		in := placedTables(t, w.nodes, w.tables, w.replicas)
		owners := place.Owners(in)
		if len(owners) != w.tables {
			t.Errorf("%+v: %d tables have owners", w, len(owners))
		}
		for _, table := range in.Tables {
			if !slices.Contains(table.Holders, owners[table.ID]) {
				t.Errorf("%+v: table %d is placed on %q, which does not hold it", w, table.ID, owners[table.ID])
			}
		}
		bound := (w.tables + w.nodes - 1) / w.nodes
		if _, most := loads(owners); most > bound+w.over {
			t.Errorf("%+v: a node owns %d, the bound is %d", w, most, bound)
		}
	}
}

func TestOwnersDependOnTheViewAlone(t *testing.T) {
	in := placedTables(t, 5, 200, 3)
	want := place.Owners(in)
	rnd := rand.New(rand.NewPCG(1, 1))
	for range 20 {
		shuffled := place.Input{Nodes: slices.Clone(in.Nodes)}
		rnd.Shuffle(len(shuffled.Nodes), func(i, j int) {
			shuffled.Nodes[i], shuffled.Nodes[j] = shuffled.Nodes[j], shuffled.Nodes[i]
		})
		for _, i := range rnd.Perm(len(in.Tables)) {
			holders := slices.Clone(in.Tables[i].Holders)
			slices.Reverse(holders)
			shuffled.Tables = append(shuffled.Tables, place.Table{ID: in.Tables[i].ID, Holders: holders})
		}
		if got := place.Owners(shuffled); !mapsEqual(got, want) {
			t.Fatal("the order of the input changes the result")
		}
	}
}

func mapsEqual(a, b map[api.TableID]string) bool { return moved(a, b) == 0 && len(a) == len(b) }

func moved(a, b map[api.TableID]string) (n int) {
	for id, owner := range a {
		if b[id] != owner {
			n++
		}
	}
	return n
}

// Removing a node moves little more than its own tables, and adding it back restores them.
func TestOwnersMoveLittleWhenANodeLeaves(t *testing.T) {
	for _, w := range []struct {
		nodes, tables int
		extra         float64 // allowed fraction of additional moves
	}{
		{3, 6, 0.20},
		{3, 300, 0.03},
		{5, 1000, 0.03},
		{10, 10000, 0.02},
		{50, 10000, 0.02},
	} {
		in := placedTables(t, w.nodes, w.tables, 3)
		all := place.Owners(in)
		worst := 0.0
		for _, n := range in.Nodes {
			left := place.Owners(without(in, n))
			count, _ := loads(all)
			extra := float64(moved(all, left)-count[n]) / float64(w.tables)
			worst = max(worst, extra)
			if _, still := loads(left); still > (w.tables+w.nodes-2)/(w.nodes-1)+max(2, w.tables/w.nodes/5) {
				t.Errorf("%+v: without %s a node owns %d", w, n, still)
			}
		}
		t.Logf("%d nodes, %d tables: at worst %.1f%% of the tables moved beyond those that had to", w.nodes, w.tables, 100*worst)
		if worst > w.extra {
			t.Errorf("%+v: %.3f moved without need", w, worst)
		}
		if !mapsEqual(all, place.Owners(in)) {
			t.Errorf("%+v: back, but not as before", w)
		}
	}
}

// A new table moves few others.
func TestNewTableMovesFewOwners(t *testing.T) {
	for _, nodes := range []int{3, 5} {
		total := 0
		for n := 1; n < 200; n++ {
			in := placedTables(t, nodes, n, 3)
			before := place.Owners(place.Input{Nodes: in.Nodes, Tables: in.Tables[:n-1]})
			total += moved(before, place.Owners(in))
		}
		t.Logf("%d nodes: 200 tables made one by one moved %d others", nodes, total)
		if total > 200 {
			t.Errorf("%d nodes: %d moves", nodes, total)
		}
	}
}

func TestOwnersExceedBoundWhereReplicasForceIt(t *testing.T) {
	// All tables live on a and b; c holds one. The bound would be 2.
	in := place.Input{Nodes: []string{"a", "b", "c"}}
	for id := range api.TableID(5) {
		in.Tables = append(in.Tables, place.Table{ID: id + 2, Holders: []string{"a", "b"}})
	}
	in.Tables = append(in.Tables, place.Table{ID: 9, Holders: []string{"c"}})
	count, _ := loads(place.Owners(in))
	if count["a"]+count["b"] != 5 || max(count["a"], count["b"]) != 3 || count["c"] != 1 {
		t.Errorf("got %v", count)
	}
}

// A node that holds nothing leaves room on the others.
func TestNodeWithoutReplicasRaisesBoundOfOthers(t *testing.T) {
	in := placedTables(t, 3, 100, 3)
	want := place.Owners(in)
	in.Nodes = append(in.Nodes, "idle1", "idle2", "idle3")
	if n := moved(want, place.Owners(in)); n > 0 {
		t.Errorf("nodes without tables moved %d", n)
	}
}

func TestTableWithoutLiveReplicaHasNoOwner(t *testing.T) {
	in := place.Input{
		Nodes: []string{"a", "unused"},
		Tables: []place.Table{
			{ID: 2, Holders: []string{"gone", "a"}},
			{ID: 3, Holders: []string{"gone"}},
			{ID: 4},
		},
	}
	got := place.Owners(in)
	if len(got) != 1 || got[2] != "a" {
		t.Errorf("got %v", got)
	}
	if got := place.Owners(place.Input{}); len(got) != 0 {
		t.Errorf("got %v", got)
	}
}

// All releases must compute the same preference order.
func TestPreferenceNeverChanges(t *testing.T) {
	in := place.Input{Nodes: []string{"a", "b", "c"}}
	var got strings.Builder
	for id := range api.TableID(24) {
		in.Tables = []place.Table{{ID: id + 2, Holders: in.Nodes}}
		got.WriteString(place.Owners(in)[id+2])
	}
	if want := "ccbaaccbbccbbcabaccaccba"; got.String() != want {
		t.Errorf("got %s, want %s", got.String(), want)
	}
}

func TestOwnersAreFast(t *testing.T) {
	in := placedTables(t, 50, 10000, 3)
	best := time.Hour
	for range 5 {
		start := time.Now()
		place.Owners(in)
		best = min(best, time.Since(start))
	}
	tier.Goal(t, "10,000 tables on 50 nodes", best, 50*time.Millisecond)
}

func BenchmarkOwners(b *testing.B) {
	var in place.Input
	for i := range 50 {
		in.Nodes = append(in.Nodes, fmt.Sprintf("n%02d", i))
	}
	for i := range 10000 {
		in.Tables = append(in.Tables, place.Table{ID: api.TableID(i + 2), Holders: []string{in.Nodes[i%50], in.Nodes[(i+7)%50], in.Nodes[(i+19)%50]}})
	}
	for b.Loop() {
		place.Owners(in)
	}
}

func TestChooseTakesUnfitNodesLast(t *testing.T) {
	nodes := []place.Candidate{
		{Node: "a", State: place.Down}, {Node: "b", State: place.DiskFull}, {Node: "c", State: place.Draining}, {Node: "d", Load: 100},
	}
	if got, err := place.Choose(nodes, 4, "t"); err != nil || strings.Join(got, "") != "dcba" {
		t.Errorf("got %v, %v", got, err)
	}
}

func TestChooseRefusesATableWithoutAQuorum(t *testing.T) {
	nodes := []place.Candidate{{Node: "a"}, {Node: "b", State: place.Down}, {Node: "c", State: place.Down}}
	if _, err := place.Choose(nodes, 3, "t"); api.CodeOf(err) != api.CodeNotEnoughNodes || !strings.Contains(err.Error(), "(down: b, c)") {
		t.Errorf("got %v", err)
	}
}
