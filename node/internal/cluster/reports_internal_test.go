package cluster

import (
	"testing"
	"testing/synctest"
	"time"

	"tidal/node/api"
	"tidal/node/internal/format/wire"
)

// heardAt is a Net with fixed times of last contact.
type heardAt struct {
	Net

	nodes map[string]time.Time
}

// Heard implements Net.
func (h heardAt) Heard(node string) (api.Incarnation, time.Time) { return inc(node, 1), h.nodes[node] }

// A peer's full dedup cache blocks only writes of that kind to its own tables, and
// only while the peer is heard.
func TestFullDedupCacheOfPeerBlocksOnlyItsTables(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newMetaFixture(t)
		w.do(wire.MetaCommand{Kind: wire.MetaCreateTable, Name: "t", Nodes: []string{"a", "b"}})
		w.do(wire.MetaCommand{Kind: wire.MetaCreateTable, Name: "u", Nodes: []string{"a", "c"}})
		t1, t2 := w.state.View().Tables[0].ID, w.state.View().Tables[1].ID
		c := idleCluster(w.state.View())
		net := heardAt{nodes: map[string]time.Time{"b": time.Now(), "c": time.Now()}}
		c.o.Net = net
		expect := func(what string, made, keyed, other string) {
			t.Helper()
			if m, k, o := c.Peers.DedupFull(t1, false), c.Peers.DedupFull(t1, true), c.Peers.DedupFull(t2, false); m != made || k != keyed || o != other {
				t.Errorf("%s: %q, %q and %q hold writes up", what, m, k, o)
			}
		}
		expect("nobody says anything", "", "", "")
		c.Peers.dedup.set("b", dedupState{made: true}, false)
		expect("b", "b", "", "")
		c.Peers.dedup.set("b", dedupState{keyed: true}, false)
		expect("b of keys", "", "b", "")
		c.Peers.dedup.set("c", dedupState{made: true}, false)
		expect("c too", "", "b", "c")
		net.nodes["b"] = time.Now().Add(-time.Second)
		expect("b is away", "", "", "c")
		net.nodes["b"] = time.Now()
		c.Peers.dedup.set("b", dedupState{}, true)
		expect("b has room", "", "", "c")
		c.Peers.dedup.set("c", dedupState{}, true)
		if c.Peers.dedup.any.Load() {
			t.Error("a node counts as full although all have space")
		}
	})
}

func TestBacklogOfPeersIsReportedForAnyReplicaAndForQuorum(t *testing.T) {
	w := newMetaFixture(t)
	w.do(wire.MetaCommand{Kind: wire.MetaCreateTable, Name: "t", Nodes: []string{"a", "b", "c"}})
	ps := idleCluster(w.state.View()).Peers
	for _, step := range []struct {
		node                  string
		backlog, some, quorum bool
	}{{"d", true, false, false}, {"b", true, true, false}, {"c", true, true, true}, {"b", false, true, false}} {
		hb, err := wire.DecodeHeartbeat(wire.AppendHeartbeat(nil, &wire.Heartbeat{Backlog: step.backlog}))
		if err != nil {
			t.Fatal(err)
		}
		ps.backlogs.set(step.node, true, !hb.Backlog)
		if some, quorum := ps.Backlog(w.state.View().Tables[0].ID); some != step.some || quorum != step.quorum {
			t.Errorf("%+v: some %t, quorum %t", step, some, quorum)
		}
	}
}

// A longer pass is a stall: the loop then waits for the disk, and more processor time would not help it.
func TestLoopStarvesOnlyInSlowPassOfOverloadedNode(t *testing.T) {
	for _, c := range []struct {
		overloaded bool
		pass       time.Duration
		want       bool
	}{{true, starvedAfter, true}, {true, starvedAfter / 2, false}, {true, time.Minute, false}, {false, starvedAfter, false}} {
		synctest.Test(t, func(t *testing.T) {
			ps := idleCluster(newMetaFixture(t).state.View()).Peers // its loop never completes a pass
			for i := 0; c.overloaded && i < 10; i++ {
				ps.detector.Check(time.Now(), time.Second, 0, (&peers{}).Heard) // each a second late
			}
			<-time.After(c.pass)
			if ps.LoopStarves() != c.want {
				t.Errorf("%+v: starves is %t", c, ps.LoopStarves())
			}
		})
	}
}
