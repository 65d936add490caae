package cluster

import (
	"slices"
	"testing"
	"time"

	"tidal/cmd/tidal/e2e/tier"
	"tidal/node/api"
	"tidal/node/internal/format/wire"
	"tidal/node/internal/placement/owner"
	"tidal/node/internal/placement/ready"
	"tidal/node/internal/raft/rafthost"
)

// A node whose metadata have just come, and whose tables
// are not open yet, is not ready, nor was it ever caught up.
func TestNodeIsNotReadyBeforeItsTablesAreOpen(t *testing.T) {
	w := newMetaFixture(t)
	w.do(wire.MetaCommand{Kind: wire.MetaCreateTable, Name: "t", Nodes: []string{"a", "b", "c"}})
	c := idleCluster(w.state.View())
	here := &fakeTables{}
	c.o.Tables, c.o.Host, c.o.Node = here, &rafthost.Host{}, "a"
	c.Lease.mu.lease.granted = true
	c.Metadata.mu.meta.Lead()
	if c.Replicas.updateLatches() || c.Replicas.mu.caughtUp {
		t.Error("caught up without having opened its tables")
	}
	want := []ready.Replica{{Table: "t", HasLeader: true}}
	if in := readiness(c); len(in.Tables) != 1 || in.Tables[0] != want[0] {
		t.Errorf("held up by %+v, want %+v", in.Tables, want)
	}
	table, _ := c.Metadata.TableID(t.Context(), "t")
	c.Replicas.expect(table)
	c.Replicas.reconciled.Store(c.View())
	here.open, here.replica = true, owner.Local{Name: "t", ID: table, Applied: 3}
	c.directory.Heartbeat(inc("b", 1), &wire.Heartbeat{Full: true, Owned: []wire.Owned{{Table: table, Term: 2, Frontier: 3}}})
	if !c.Replicas.updateLatches() || !c.Replicas.mu.caughtUp {
		t.Error("not caught up although it has applied everything")
	}
	c.Replicas.expect(table + 1) // a table that is made now
	here.replica = owner.Local{Name: "new", ID: table + 1}
	if in := readiness(c); c.Replicas.updateLatches() || len(in.Tables) > 0 {
		t.Errorf("a node that has caught up is held up by a new table: %+v", in.Tables)
	}
}

func readiness(c *Cluster) (in ready.Input) {
	c.o.Receiving = func(uint64) (float64, bool) { return 0, false }
	c.o.Net = &peers{}
	c.Replicas.Ready(&in)
	return in
}

// Frontiers count only once the lease is granted, and then the newest applies.
func TestFrontiersCountOnlyAfterLeaseIsGranted(t *testing.T) {
	w := newMetaFixture(t)
	w.do(wire.MetaCommand{Kind: wire.MetaCreateTable, Name: "t", Nodes: []string{"a", "b", "c"}})
	c := idleCluster(w.state.View())
	table, _ := c.Metadata.TableID(t.Context(), "t")
	here := &fakeTables{open: true, replica: owner.Local{Name: "t", ID: table, Applied: 5, Moved: time.Second}}
	c.o.Tables, c.o.Host = here, &rafthost.Host{}
	c.Replicas.reconciled.Store(c.View())
	c.Metadata.mu.meta.Lead()
	c.Replicas.expect(table)
	c.directory.Heartbeat(inc("b", 1), &wire.Heartbeat{Full: true, Owned: []wire.Owned{{Table: table, Term: 2, Frontier: 5}}})
	if c.Replicas.updateLatches() {
		t.Error("caught up before it has its lease")
	}
	here.Frontier = 9 // by a heartbeat of the group, meanwhile
	c.Lease.mu.lease.granted = true
	if c.Replicas.updateLatches() {
		t.Error("caught up with entry 5 of 9")
	}
	here.Applied = 9
	if !c.Replicas.updateLatches() {
		t.Error("not caught up with entry 9 of 9")
	}
}

// A leaderless table does not block readiness, but a peer that has not
// reported its tables yet may be the leader.
func TestReadinessWaitsForPeerThatMayLead(t *testing.T) {
	w := newMetaFixture(t)
	for _, n := range []string{"a", "b", "c"} {
		w.lease(n, 1)
	}
	w.do(wire.MetaCommand{Kind: wire.MetaCreateTable, Name: "t", Nodes: []string{"a", "b"}})
	c := idleCluster(w.state.View())
	table, _ := c.Metadata.TableID(t.Context(), "t")
	c.o.Tables, c.o.Node = &fakeTables{open: true, replica: owner.Local{Name: "t", ID: table}}, "a"
	held := func() bool {
		in := readiness(c)
		return len(in.Tables) == 1 && in.Tables[0].HasLeader
	}
	if !held() {
		t.Error("ready before b has reported its tables")
	}
	c.directory.Heartbeat(inc("b", 2), &wire.Heartbeat{Full: true}) // not of the lease
	if !held() {
		t.Error("ready before the incarnation of b that holds the lease has reported its tables")
	}
	c.directory.Heartbeat(inc("b", 1), &wire.Heartbeat{Full: true})
	if held() {
		t.Error("a leaderless table blocks readiness")
	}
}

// A replica without a known frontier is not caught up, however much it has applied.
func TestReplicaWithoutFrontierIsNotCaughtUp(t *testing.T) {
	tier.SkipWithoutFaults(t)
	caughtUp := func(unset bool) bool {
		w := newMetaFixture(t)
		w.do(wire.MetaCommand{Kind: wire.MetaCreateTable, Name: "t", Nodes: []string{"a", "b", "c"}})
		c := idleCluster(w.state.View())
		table, _ := c.Metadata.TableID(t.Context(), "t")
		c.o.Tables = &fakeTables{open: true, replica: owner.Local{Name: "t", ID: table, Applied: 5, Commit: 5}}
		c.o.Host, c.o.UnsetFrontier = &rafthost.Host{}, unset
		c.Replicas.reconciled.Store(c.View())
		c.Metadata.mu.meta.Lead()
		c.Lease.mu.lease.granted = true
		c.Replicas.expect(table)
		c.directory.Heartbeat(inc("b", 1), &wire.Heartbeat{Full: true}) // which owns nothing yet
		return c.Replicas.updateLatches()
	}
	if caughtUp(false) {
		t.Error("caught up without a frontier")
	}
	if !caughtUp(true) {
		t.Error("not caught up with the fault: this test cannot find it")
	}
}

// A node is ready before maintain finds all of its replicas caught up, for
// example while one has no leader. A replica that the node gets in that time does not make it unready.
func TestNodeStaysReadyWithNewReplica(t *testing.T) {
	for _, tt := range []struct {
		name                            string
		leased, metaCaughtUp, oldBehind bool
		want                            []string
	}{
		{"ready", true, true, false, []string{"old"}},
		{"no lease", false, true, false, []string{"new", "old"}},
		{"metadata behind", true, false, false, []string{"new", "old"}},
		{"table behind", true, true, true, []string{"new", "old"}},
	} {
		w := newMetaFixture(t)
		w.do(wire.MetaCommand{Kind: wire.MetaCreateTable, Name: "old", Nodes: []string{"a", "b", "c"}})
		c := idleCluster(w.state.View())
		old, _ := c.Metadata.TableID(t.Context(), "old")
		here := &fakeTables{open: true, replica: owner.Local{Name: "old", ID: old}}
		c.o.Tables, c.o.Node, c.Lease.mu.lease.granted = here, "a", tt.leased
		if tt.metaCaughtUp {
			c.Metadata.mu.meta.Lead()
		}
		if tt.oldBehind {
			here.State.Lead = 2
		}
		readiness(c)

		w.do(wire.MetaCommand{Kind: wire.MetaCreateTable, Name: "new", Nodes: []string{"a", "b", "c"}})
		c.view.Store(w.state.View())
		var got []string
		for _, r := range readiness(c).Tables {
			got = append(got, r.Table)
		}
		if !slices.Equal(got, tt.want) {
			t.Errorf("%s: readiness depends on %v, want %v", tt.name, got, tt.want)
		}
	}
}

// TestReplacedNodeIsNotReadyBeforeItVotes covers two moments: the node has its lease before its own
// metadata shows that, and the table is between two owners.
func TestReplacedNodeIsNotReadyBeforeItVotes(t *testing.T) {
	for name, lead := range map[string]uint64{"with an owner": 2, "during an election": 0} {
		w := newMetaFixture(t)
		w.lease("b", 1)
		w.lease("c", 1)
		w.do(wire.MetaCommand{Kind: wire.MetaCreateTable, Name: "t", Nodes: []string{"a", "b", "c"}})
		w.do(wire.MetaCommand{Kind: wire.MetaReplaceDisk, Node: "a"})
		w.do(wire.MetaCommand{Kind: wire.MetaAdmitNode, Joiner: wire.Founder{Node: "a", Disk: api.DiskID{9}, Address: "http://a"}})
		c := idleCluster(w.state.View())
		table, _ := c.Metadata.TableID(t.Context(), "t")
		c.o.Tables = &fakeTables{open: true, replica: owner.Local{Name: "t", ID: table, Applied: 3, State: rafthost.State{Lead: lead}}}
		c.o.Host, c.Lease.mu.lease.granted = &rafthost.Host{}, true
		c.Replicas.reconciled.Store(c.View())
		c.Metadata.mu.meta.Lead()
		c.Replicas.expect(table)
		c.Replicas.mu.latches[table].Lead()
		c.directory.Heartbeat(inc("b", 1), &wire.Heartbeat{Full: true})
		c.directory.Heartbeat(inc("c", 1), &wire.Heartbeat{Full: true})
		c.Replicas.updateLatches()
		if in := readiness(c); ready.CaughtUp(&in) {
			t.Errorf("%s: the node is ready, and the table counts its lost voter", name)
		}
	}
}
