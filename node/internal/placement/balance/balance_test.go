package balance_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"tidal/node/api"
	"tidal/node/internal/format/wire"
	"tidal/node/internal/placement/balance"
)

const gigabyte = 1 << 30

// grown returns three founders with tables, and empty nodes that have joined.
func grown(t *testing.T, tables int, bytes int64, joiners ...string) *cluster {
	t.Helper()
	c := newCluster(t, "a", "b", "c")
	c.create(tables, "abc", bytes)
	c.join(joiners...)
	return c
}

func TestGrowAndShrinkCopyTheMinimum(t *testing.T) {
	for _, bytes := range []int64{0, gigabyte} {
		c := grown(t, 10, bytes, "d", "e")
		if n := balance.Report(&c.Input).Nodes[4]; n.Replicas != 0 || n.PlannedReplicas != 6 || n.PlannedBytes != 6*bytes || !n.PlannedVoter {
			t.Errorf("the plan for e: %+v", n)
		}
		c.expect("a6* b6* c6* d6* e6*")
		copies := c.copies
		if err := c.remove("a", "b"); err != nil {
			t.Fatal(err)
		}
		c.expect("c10* d10* e10*")
		if copies != 12 || c.copies != 12 {
			t.Errorf("%d copies to grow and %d to shrink, want 12 each", copies, c.copies)
		}
	}
}

func TestBytesAndCountsBothSpread(t *testing.T) {
	c := grown(t, 35, 0, "d", "e")
	c.create(5, "abc", gigabyte)
	c.run()
	for _, n := range balance.Report(&c.Input).Nodes {
		if n.Bytes != 3*gigabyte || n.Replicas < 23 || n.Replicas > 25 {
			t.Errorf("want 3 GiB in 23 to 25 replicas: %+v", n)
		}
	}
}

func TestConcurrentCopiesToOneNodeAreLimited(t *testing.T) {
	for bytes, want := range map[int64]int{0: 4, gigabyte: 1} {
		c := grown(t, 100, bytes, "d")
		c.decide()
		if got := balance.Report(&c.Input).Moving; got != want {
			t.Errorf("%d tables of %d bytes move to one node at once, want %d", got, bytes, want)
		}
	}
}

func TestNothingMovesWhileOffPausedOrWithoutRoom(t *testing.T) {
	for name, x := range map[string]struct {
		cause  func(*cluster)
		paused string
	}{
		"off":       {func(c *cluster) { c.must(balancerOff) }, ""},
		"no room":   {func(c *cluster) { c.Nodes["d"] = balance.Node{Room: gigabyte} }, ""},
		"silent":    {func(c *cluster) { c.Nodes["a"] = balance.Node{Silent: true} }, "node a does not answer"},
		"unsettled": {func(c *cluster) { c.Unsettled = 3 * time.Second }, "a node has just started or stopped (3s left)"},
		"down":      {func(c *cluster) { c.down("a", time.Second) }, "node a is down, and counts as dead in 9m59s"},
		"roll": {func(c *cluster) {
			c.must(wire.MetaCommand{Kind: wire.MetaChangeRoll, Roll: wire.RollCommand{Action: api.RollStart}})
		}, "roll 1 is running"},
		"drain": {func(c *cluster) {
			c.must(wire.MetaCommand{Kind: wire.MetaDrainLease, Incarnation: c.View.Leases[0].Incarnation, Draining: true})
		}, "node a is draining"},
	} {
		c := grown(t, 4, gigabyte, "d")
		x.cause(c)
		if c.decide() || c.Paused() != x.paused {
			t.Errorf("%s: %+v", name, balance.Report(&c.Input))
		}
	}
}

var balancerOff = wire.MetaCommand{Kind: wire.MetaSetBalancing, Balancing: wire.Balancing{Off: true}}

func TestDeadNodeLosesReplicasOnlyToSubstitutes(t *testing.T) {
	c := grown(t, 4, 0)
	c.down("a", time.Hour)
	c.expect("a4* b4* c4*") // nothing is dropped without a substitute
	c.join("d")
	c.down("a", 59*time.Second)
	c.expect("a4* b4* c4* d0")
	c.down("a", 9*time.Minute)
	c.expect("a4 b4* c4* d0*")
	c.down("a", 10*time.Minute)
	c.expect("a0 b4* c4* d4*")
}

func TestOffStopsRepairsButNotRemovals(t *testing.T) {
	c := grown(t, 4, 0, "d")
	c.must(balancerOff)
	c.down("a", time.Hour)
	c.expect("a4 b4* c4* d0*")
	if err := c.remove("a"); err != nil {
		t.Fatal(err)
	}
	c.expect("b4* c4* d4*")
}

func TestMoveToDeadNodeIsTakenBack(t *testing.T) {
	c := grown(t, 4, 0, "d")
	c.decide()
	c.down("d", time.Minute)
	if b := balance.Report(&c.Input); len(b.Blocked) != 3 || !strings.Contains(b.Blocked[0], "waits for node d") {
		t.Errorf("blocked: %q", b.Blocked)
	}
	c.down("d", time.Hour)
	c.expect("a4* b4* c4* d0")
	if c.copies != 0 || balance.Report(&c.Input).Moving != 0 {
		t.Errorf("%d copies: %+v", c.copies, balance.Report(&c.Input))
	}
}

func TestDefaultCountGrowsToThree(t *testing.T) {
	c := newCluster(t, "a")
	c.must(wire.MetaCommand{Kind: wire.MetaCreateTable, Name: "t", Nodes: []string{"a"}})
	c.join("b")
	c.expect("a1* b0")
	c.join("c")
	c.expect("a1* b1* c1*")
}

func TestVotersSpreadOverZones(t *testing.T) {
	c := newCluster(t, "a/x", "b/x", "c/y")
	c.Leader = "b"
	c.join("d/z")
	c.expect("a0 b0* c0* d0*")
}

func TestRetiredNodeIsKeptWhileItRuns(t *testing.T) {
	c := grown(t, 0, 0, "d")
	if err := c.remove("d"); err != nil {
		t.Fatal(err)
	}
	c.down("d", 0)
	c.Nodes["d"] = balance.Node{Heard: true}
	c.decide()
	if m, _ := c.View.Member("d"); !m.Retired {
		t.Errorf("want d retired: %+v", c.View.Members)
	}
}

func TestResizeChoosesReplicasAndNeedsQuorum(t *testing.T) {
	c := grown(t, 1, 0, "d", "e")
	c.down("b", 0)
	c.down("e", 0)
	for n, want := range map[int]string{2: "[a c] <nil>", 4: "[a b c d] <nil>", 5: "table t2 needs 5 nodes, and 4 can hold it; e is down"} {
		p, err := balance.Resize(&c.Input, 2, n)
		if got := fmt.Sprint(p.Nodes, err); !strings.Contains(got, want) {
			t.Errorf("to %d: got %s, want %s", n, got, want)
		}
	}
	c.down("a", 0)
	if _, err := balance.Resize(&c.Input, 2, 1); api.CodeOf(err) != api.CodeConflict {
		t.Errorf("without a quorum: %v", err)
	}
}

func TestStalledMoveDoesNotOccupyItsReceiver(t *testing.T) {
	c := grown(t, 4, gigabyte, "d")
	c.decide()
	moving := c.View.Tables[slices.IndexFunc(c.View.Tables, (*wire.Table).Moving)].ID
	c.Stalls = map[api.TableID]balance.Stall{moving: {For: "its turn", Queued: true}}
	if c.decide() {
		t.Error("a second large table moves behind a queued one")
	}
	c.Stalls[moving] = (balance.Stall{For: "a quorum"})
	if !c.decide() {
		t.Error("a stalled move holds up the next")
	}
}

func TestResizeTakesADrainingNodeLast(t *testing.T) {
	c := newCluster(t, "a", "b", "c")
	c.create(1, "c", 0)
	c.must(wire.MetaCommand{Kind: wire.MetaDrainLease, Incarnation: c.View.Leases[0].Incarnation, Draining: true})
	for n, want := range map[int]string{2: "bc", 3: "abc"} {
		if p, err := balance.Resize(&c.Input, c.View.Tables[0].ID, n); err != nil || strings.Join(p.Nodes, "") != want {
			t.Errorf("%d replicas: %v, %v; want %s", n, p.Nodes, err, want)
		}
	}
}

func TestNoZoneGetsTheMajorityOfTheVoters(t *testing.T) {
	c := newCluster(t, "a/east", "b/west", "c/far")
	c.join("d/east", "e/east")
	c.expect("a0* b0* c0* d0 e0")
	c.join("f/west")
	c.expect("a0* b0* c0* d0* e0 f0*")
	c.down("f", time.Hour)
	c.expect("a0* b0* c0* d0* e0* f0")
	if err := c.remove("f"); err != nil {
		t.Fatal(err)
	}
	c.expect("a0* b0* c0* d0 e0")

	newCluster(t, "a/east", "b/west", "c/west", "d/east", "e/east").expect("a0* b0* c0* d0* e0*")
}

func TestVotersShrinkForAZoneOnlyWhileAllNodesAreUp(t *testing.T) {
	c := newCluster(t, "a/east", "b/west", "c/far", "d/east", "e/east")
	c.down("e", time.Hour)
	c.expect("a0* b0* c0* d0* e0*")
	c.start("e")
	c.expect("a0* b0* c0* d0 e0")
}
