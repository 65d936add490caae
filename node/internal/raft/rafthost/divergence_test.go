package rafthost_test

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"tidal/node/internal/format/raftwire"
	"tidal/node/internal/raft/rafthost"
)

func (n *node) noteDivergences(found []rafthost.Divergence) error {
	n.diverged = append(n.diverged, found...)
	return nil
}

// fork describes two histories of group 1. The first is that of n1 and n3, while n2 is away. The second is that of n2
// and an older disk of n3, while n1 is away.
type fork struct {
	lost, later []string // the writes of the two histories
	elections   int      // in the first history, before its writes
	logBytes    int64
	vital       bool
}

// writes returns texts that begin with a prefix, and have some padding.
func writes(prefix string, count, padding int) (texts []string) {
	for i := range count {
		texts = append(texts, fmt.Sprint(prefix, i, strings.Repeat(" ", padding)))
	}
	return texts
}

// startOver crashes all nodes, so that none follows a leader, and elects one of them while another is away.
func (f *testCluster) startOver(leader int, away string) {
	f.Helper()
	for _, n := range f.nodes {
		n.crash()
	}
	f.isolate(away)
	f.elect(leader)
}

func (f *testCluster) writeAll(leader *node, texts []string) {
	f.Helper()
	for _, text := range texts {
		r := leader.propose(1, text)
		f.settle()
		f.checkReply("a write", r, nil)
	}
}

// run makes both histories, in a cluster that also has group 2. It leaves n1 cut off, and n2 as the leader.
func (k fork) run(t *testing.T) *testCluster {
	t.Helper()
	f := (&testCluster{T: t, groups: []uint64{1, 2}, mayDiverge: true, logBytes: k.logBytes, vital: k.vital}).start()
	holder, absent, restored := f.nodes[0], f.nodes[1], f.nodes[2]
	f.writeAll(f.elect(1), []string{"common"})
	older := restored.fs.CrashClone(vfs.CrashCloneCfg{})

	f.isolate(absent.id)
	for range k.elections {
		f.startOver(1, absent.id)
	}
	f.writeAll(holder, k.lost)
	holder.propose(2, "syncs the commit index of group 1")
	f.drop = func(string, string, raftwire.RaftMessage) bool { return true }
	f.settle()

	restored.fs = older
	f.startOver(2, holder.id)
	f.writeAll(absent, k.later)
	return f
}

// runFor lets time pass, and carries the snapshots of group 1.
func (f *testCluster) runFor(ticks int) {
	f.Helper()
	for range ticks {
		f.tick()
		for _, n := range f.nodes {
			if len(n.owed) > 0 && len(f.node(n.owed[0].Node).diverged) == 0 {
				f.carry(n)
			}
		}
	}
}

// requireOnlyHolder checks that one node has reported the divergence of group 1, and that it still has its writes.
func (f *testCluster) requireOnlyHolder(holder *node, held []string) {
	f.Helper()
	for _, n := range f.nodes {
		reported := slices.ContainsFunc(n.diverged, func(d rafthost.Divergence) bool { return d.Group == 1 })
		if reported != (n == holder) {
			f.Errorf("%s reports %v, and %s holds the lost writes", n.id, n.diverged, holder.id)
		}
	}
	if got := holder.texts(1); !slices.Equal(got, append([]string{"common"}, held...)) {
		f.Errorf("%s has %.20q, want what it had: %.20q", holder.id, got, held)
	}
}

func TestDivergedReplicaIsRetiredUntouched(t *testing.T) {
	const large = 200 << 10 // more than one append holds
	for name, k := range map[string]fork{
		"the leader's log is longer":       {lost: writes("lost", 3, 0), later: writes("later", 9, 0)},
		"the leader's log is shorter":      {lost: writes("lost", 9, 0)},
		"one term, and a longer log":       {lost: writes("lost", 3, 0), later: writes("later", 9, 0), elections: 1},
		"one term, and no later write":     {lost: writes("lost", 3, 0), elections: 1},
		"one term, and large entries":      {lost: writes("lost", 2, large), later: writes("later", 3, large), elections: 1},
		"a snapshot past the commit index": {lost: writes("lost", 3, 0), later: writes("later", 40, 1<<10), logBytes: 4 << 10},
		"a snapshot of an earlier term":    {lost: writes("lost", 3, 0), later: writes("later", 40, 1<<10), logBytes: 4 << 10, elections: 3},
	} {
		t.Run(name, func(t *testing.T) {
			f := k.run(t)
			holder, leader := f.nodes[0], f.nodes[1]
			f.ticks()

			f.drop = nil
			f.runFor(40)
			f.requireOnlyHolder(holder, k.lost)

			if p, _ := leader.stepper.Progress(1); slices.ContainsFunc(p.Peers, func(x rafthost.Peer) bool { return x.Node == holder.id && x.Match > 0 }) {
				t.Errorf("the leader counts the diverged replica: %+v", p)
			}

			f.check(holder.stepper.Remove(1))
			f.requireOnlyHolder(holder, k.lost)
		})
	}
}

// The snapshot's own term is enough, also from a leader that sends no positions.
func TestSnapshotOfAnEarlierTermRetiresTheReplica(t *testing.T) {
	k := fork{lost: writes("lost", 3, 0), later: writes("later", 40, 1<<10), logBytes: 4 << 10, elections: 3}
	f := k.run(t)
	f.ticks()

	// The leader needs the holder's term to be heard, and its snapshot then has an entry of that term. This one is
	// taken before.
	leader, holder := f.nodes[1], f.nodes[0]
	shipment := rafthost.Shipment{Group: 1, From: replica(1, 2), To: replica(1, 1), Term: holder.state[1].Term}
	stage := holder.stage(leader.parts(shipment, rafthost.NoDefect))
	installed := &reply{}
	holder.stepper.Install(stage, installed.ended)
	f.settle()
	f.check(stage.Drop())

	f.checkReply("the snapshot", installed, rafthost.ErrUnwanted)
	f.requireOnlyHolder(holder, k.lost)
}

func TestDivergedReplicaWithTheHighestTermIsNotElected(t *testing.T) {
	for name, k := range map[string]fork{
		"the voters see the conflict":     {lost: writes("lost", 1, 0), later: writes("later", 9, 0), elections: 3},
		"the candidate sees the conflict": {lost: writes("lost", 9, 0), later: writes("later", 1, 0), elections: 3},
	} {
		t.Run(name, func(t *testing.T) {
			f := k.run(t)
			f.writeAll(f.nodes[1], []string{"syncs the commit index"})
			for _, n := range f.nodes {
				n.crash()
			}

			f.drop = nil
			f.nodes[0].stepper.Campaign(1)
			f.settle()
			f.runFor(100)
			f.requireOnlyHolder(f.nodes[0], k.lost)
		})
	}
}

func TestConflictWithoutAQuorumThatAgreesIsReported(t *testing.T) {
	k := fork{lost: writes("lost", 3, 0), later: writes("later", 9, 0)}
	f := k.run(t)
	f.nodes[1].crash()

	f.isolate("n3")
	f.runFor(150)
	f.requireOnlyHolder(f.nodes[0], k.lost)
}

func TestNodeWithADivergedReplicaKeepsItsOtherData(t *testing.T) {
	f := fork{lost: writes("lost", 3, 0), later: writes("later", 9, 0), vital: true}.run(t)
	holder := f.nodes[0]
	f.drop = func(from, to string, m raftwire.RaftMessage) bool {
		return m.Group == 2 && (from == "n1" || to == "n1")
	}
	f.runFor(40)

	if _, err := holder.stepper.Arrive(2, replica(2, 1)); !errors.Is(err, rafthost.ErrUnwanted) {
		t.Errorf("the node takes a snapshot of another group: %v", err)
	}

	f.sent = func(n *node, _ []byte) {
		if n == holder {
			t.Error("the node campaigns without its vital group")
		}
	}
	holder.stepper.Campaign(2)
	f.settle()
	f.sent = nil

	// The last entry of group 2 is not known to be committed, and the leader has another in its place.
	f.drop = nil
	f.runFor(40)
	if len(holder.diverged) != 2 {
		t.Errorf("the node lets the leader replace an entry that may be acknowledged: %v", holder.diverged)
	}
}
