package rafthost_test

import (
	"testing"

	"tidal/node/internal/format/raftwire"
	"tidal/node/internal/raft/rafthost"
)

// swap replaces two of three voters in one change. One old voter has the entry without its commit, and the
// other has nothing. The old voters are then partitioned and hold an election. swap returns an index at
// which the two sides applied different entries, or 0.
func swap(t *testing.T, defect rafthost.Defect) uint64 {
	t.Helper()
	f := newClusterWithDefect(t, defect, 1)
	lead := f.elect(1)
	f.awaitReply("a write before", lead.propose(1, "before"), nil)
	for _, id := range []uint64{98, 99} {
		f.join(id)
		nodes := f.nodes[0].options(1).Nodes
		for i, n := range f.nodes[3:] {
			nodes[98+uint64(i)] = n.id
		}
		for _, n := range f.nodes {
			n.stepper.SetNodes(1, nodes)
		}
		f.awaitReply("adding", lead.change(1, rafthost.Change{Kind: rafthost.AddLearner, Replica: id}), nil)
	}
	for range 3 {
		f.tick()
	}
	p, _ := lead.stepper.Progress(1)
	for _, x := range p.Peers {
		if x.Match != p.Last {
			t.Fatalf("replica %d has %d of %d entries before the change", x.Replica, x.Match, p.Last)
		}
	}
	entry := p.Last + 1
	f.drop = func(from, to string, m raftwire.RaftMessage) bool {
		// n2 receives nothing, and n3 no commit index that covers the change.
		return from == "n2" || to == "n2" || (to == "n3" && m.GetCommit() >= entry)
	}
	lead.change(1,
		rafthost.Change{Kind: rafthost.AddVoter, Replica: 98}, rafthost.Change{Kind: rafthost.AddVoter, Replica: 99},
		rafthost.Change{Kind: rafthost.RemoveReplica, Replica: 12}, rafthost.Change{Kind: rafthost.RemoveReplica, Replica: 13})
	f.settle()
	old := map[string]bool{"n2": true, "n3": true}
	f.drop = func(from, to string, _ raftwire.RaftMessage) bool { return old[from] != old[to] }
	lead.propose(1, "one")
	for range 40 {
		f.tick()
	}
	terms := map[uint64]uint64{} // terms of the entries applied by the new voters' leader
	for _, e := range lead.machines[1].applied {
		terms[e.Index] = e.Term
	}
	for _, n := range f.nodes[1:3] {
		if n.state[1].Term == lead.state[1].Term {
			t.Fatalf("%s never campaigned: %+v", n.id, n.state[1])
		}
		for _, e := range n.machines[1].applied {
			if term := terms[e.Index]; term != 0 && term != e.Term {
				return e.Index
			}
		}
	}
	return 0
}

// Without a joint configuration, replacing two voters at once leaves two
// disjoint quorums.
func TestVoterChangeNeedsJointConfiguration(t *testing.T) {
	if at := swap(t, rafthost.NoDefect); at != 0 {
		t.Errorf("two entries are entry %d", at)
	}
	if at := swap(t, rafthost.VotersAtOnce); at == 0 {
		t.Error("without a joint configuration nothing happened: this test cannot find it")
	}
}

// TestConfIsStoredWithTheRows crashes a replica right after a configuration change. Its applied index and
// its configuration must match.
func TestConfIsStoredWithTheRows(t *testing.T) {
	crashed := func(defect rafthost.Defect) rafthost.Progress {
		f := newClusterWithDefect(t, defect, 1)
		lead := f.elect(1)
		f.awaitReply("a write before", lead.propose(1, "before"), nil)
		f.awaitReply("the change", lead.change(1, rafthost.Change{Kind: rafthost.AddLearner, Replica: 99}), nil)
		// The entry that settles the change is synced there, and not applied before the next tick.
		applied, _ := f.nodes[1].stepper.Progress(1)
		f.nodes[1].crash()
		p, _ := f.nodes[1].stepper.Progress(1)
		if p.Applied != applied.Applied {
			t.Fatalf("applied %d before the crash and %d after it", applied.Applied, p.Applied)
		}
		return p
	}
	if p := crashed(rafthost.NoDefect); len(p.Conf.Learners) != 1 {
		t.Errorf("entry %d is applied, and the configuration is %+v", p.Applied, p.Conf)
	}
	if p := crashed(rafthost.ConfNotWithRows); len(p.Conf.Learners) != 0 {
		t.Errorf("the defect left %+v: this test cannot find it", p.Conf)
	}
}
