package rafthost_test

import (
	"fmt"
	"slices"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	pb "go.etcd.io/raft/v3/raftpb"

	"tidal/node/internal/format/raftwire"
	"tidal/node/internal/raft/rafthost"
)

func (n *node) change(group uint64, changes ...rafthost.Change) *reply {
	r := &reply{}
	n.stepper.ChangeConf(group, changes, r.ended)
	return r
}

// awaitReply settles the testCluster and checks a reply's error, which may be nil.
func (f *testCluster) awaitReply(what string, r *reply, want error) {
	f.Helper()
	f.settle()
	f.checkReply(what, r, want)
}

// join makes another node with an empty replica of group 1 under a raft id, which
// all nodes know.
func (f *testCluster) join(id uint64) *node {
	f.Helper()
	groups := f.groups
	f.groups = nil
	at := len(f.nodes) + 1
	n := &node{f: f, id: fmt.Sprint("n", at), at: at, fs: vfs.NewCrashableMem()}
	f.nodes = append(f.nodes, n)
	n.open()
	f.groups = groups
	f.setNode(id, n.id)
	n.machines[1], n.gauges[1] = &machine{group: 1}, &rafthost.Gauge{}
	o := f.nodes[0].options(1)
	o.Replica, o.Machine, o.Gauge = id, n.machines[1], n.gauges[1]
	o.Nodes[id] = n.id
	f.check(n.stepper.Add(o))
	return n
}

// setNode gives all nodes the location of a replica of group 1.
func (f *testCluster) setNode(id uint64, where string) {
	f.Helper()
	nodes := f.nodes[0].options(1).Nodes
	nodes[id] = where
	for _, n := range f.nodes {
		n.stepper.SetNodes(1, nodes)
	}
}

func (f *testCluster) conf(n *node, voters, learners []uint64) {
	f.Helper()
	p, _ := n.stepper.Progress(1)
	slices.Sort(p.Conf.Voters)
	if !slices.Equal(p.Conf.Voters, voters) || !slices.Equal(p.Conf.Learners, learners) || p.Conf.Joint {
		f.Errorf("%s has the configuration %+v: want voters %v and learners %v", n.id, p.Conf, voters, learners)
	}
}

// This test adds a learner, lets it catch up, swaps it for a voter in one change, and makes it the leader.
func TestLearnerReplacesVoterAndLeads(t *testing.T) {
	f := newTestCluster(t, 1)
	lead := f.elect(1)
	for i := range 20 {
		f.awaitReply("a write before", lead.propose(1, fmt.Sprintf("before %02d", i)), nil)
	}
	d := f.join(99)
	r := lead.change(1, rafthost.Change{Kind: rafthost.AddLearner, Replica: 99})
	f.settle()
	f.checkReply("adding a learner", r, nil)
	f.conf(lead, []uint64{11, 12, 13}, []uint64{99})
	f.tick()
	f.tick()
	if !slices.Equal(d.machines[1].texts(), lead.machines[1].texts()) || len(d.machines[1].texts()) != 20 {
		t.Errorf("the learner applied %q", d.machines[1].texts())
	}
	f.conf(d, []uint64{11, 12, 13}, []uint64{99})
	p, _ := lead.stepper.Progress(1)
	if i := slices.IndexFunc(p.Peers, func(x rafthost.Peer) bool { return x.Replica == 99 }); i < 0 || p.Peers[i].Voter || p.Peers[i].Node != d.id ||
		p.Peers[i].Match != p.Last || !p.Peers[i].Active {
		t.Errorf("the leader sees %+v", p.Peers)
	}
	if id, err := caughtUpVoter(lead, d.id); err != nil || id != 0 {
		t.Errorf("a learner is offered as a new leader: %d, %v", id, err)
	}
	r = lead.change(1, rafthost.Change{Kind: rafthost.AddVoter, Replica: 99}, rafthost.Change{Kind: rafthost.RemoveReplica, Replica: 13})
	f.open("the change", r)
	f.settle()
	f.checkReply("taking its place", r, nil)
	for _, n := range []*node{lead, f.nodes[1], d} {
		f.tick()
		f.conf(n, []uint64{11, 12, 99}, nil)
	}
	tr := &reply{}
	lead.stepper.Transfer(1, 99, tr.ended)
	f.settle()
	f.checkReply("handing over to it", tr, nil)
	if !d.state[1].Owns {
		t.Errorf("the new replica is %+v", d.state[1])
	}
	f.isolate("n3") // no longer a member
	f.awaitReply("a write after", d.propose(1, "after"), nil)
	d.restartJoined(99)
	f.conf(d, []uint64{11, 12, 99}, nil)
}

// restartJoined restarts a joined node from its synced data.
func (n *node) restartJoined(id uint64) {
	n.f.Helper()
	groups := n.f.groups
	n.f.groups = nil
	n.crash()
	n.f.groups = groups
	n.machines[1], n.gauges[1] = &machine{group: 1}, &rafthost.Gauge{}
	o := n.f.nodes[0].options(1)
	o.Replica, o.Machine, o.Gauge = id, n.machines[1], n.gauges[1]
	o.Nodes[id] = n.id
	n.f.check(n.stepper.Add(o))
}

// caughtUpVoter is Host.CaughtUpVoter for a bare Stepper.
func caughtUpVoter(n *node, to string) (uint64, error) {
	p, ok := n.stepper.Progress(1)
	if !ok {
		return 0, rafthost.ErrNoGroup
	}
	for _, x := range p.Peers {
		if x.Node == to && x.Voter {
			return x.Replica, nil
		}
	}
	return 0, nil
}

func TestInvalidConfigurationChangesAreRefused(t *testing.T) {
	f := newTestCluster(t, 1)
	learner := rafthost.Change{Kind: rafthost.AddLearner, Replica: 99}
	lead := f.elect(1)
	f.checkReply("of no group", lead.change(9, learner), rafthost.ErrNoGroup)
	f.checkReply("by a follower", f.nodes[1].change(1, learner), rafthost.ErrNotLeader)
	f.checkReply("of nothing", lead.change(1), rafthost.ErrConfRefused)
	f.checkReply("of the leader", lead.change(1, rafthost.Change{Kind: rafthost.RemoveReplica, Replica: 11}), rafthost.ErrConfRefused)
	f.checkReply("of the leader to a learner", lead.change(1, rafthost.Change{Kind: rafthost.AddLearner, Replica: 11}), rafthost.ErrConfRefused)

	first := lead.change(1, learner)
	f.checkReply("while one is on its way", lead.change(1, learner), rafthost.ErrBusy)
	f.isolate("n1")
	f.settle()
	f.open("a change without a quorum", first)
	f.another(1, lead)
	f.drop = nil
	f.tick()
	f.checkReply("a change whose leader was lost", first, rafthost.ErrUnknown)
	lead.stepper.Stop()
}

// This test proposes a change to a leader that has not applied the earlier terms yet. Raft
// silently replaces it with an empty entry.
func TestChangeThatRaftDropsIsReported(t *testing.T) {
	f := newTestCluster(t, 1)
	old := f.elect(1)
	f.drop = func(_, _ string, m raftwire.RaftMessage) bool { return m.GetType() == pb.MsgAppResp }
	f.settle()
	old.propose(1, "in the logs, and not committed")
	f.settle()
	f.drop = func(from, to string, m raftwire.RaftMessage) bool {
		return from == "n1" || to == "n1" || m.GetType() == pb.MsgAppResp
	}
	var lead *node
	for i := 0; lead == nil; i++ {
		f.tick()
		for _, n := range f.nodes[1:] {
			if n.state[1].Leads {
				lead = n
			}
		}
		if i > 200 {
			t.Fatal("no leader was elected")
		}
	}
	if lead.state[1].Owns {
		t.Fatal("the new leader has applied an entry of its term already")
	}
	r := lead.change(1, rafthost.Change{Kind: rafthost.AddLearner, Replica: 99})
	f.settle()
	f.open("the change", r)
	f.drop = nil
	f.tick()
	f.tick()
	f.checkReply("the change", r, rafthost.ErrConfRefused)
	f.conf(lead, []uint64{11, 12, 13}, nil)
	f.awaitReply("the change once more", lead.change(1, rafthost.Change{Kind: rafthost.AddLearner, Replica: 99}), nil)
	f.conf(lead, []uint64{11, 12, 13}, []uint64{99})
}

// A replica that missed its removal campaigns in a later term, and is ignored.
func TestCampaignOfRemovedReplicaIsIgnored(t *testing.T) {
	f := newTestCluster(t, 1)
	lead := f.elect(1)
	r := lead.change(1, rafthost.Change{Kind: rafthost.RemoveReplica, Replica: 13})
	f.isolate("n3")
	f.settle()
	f.checkReply("removing", r, nil)
	nodes := lead.options(1).Nodes
	delete(nodes, 13)
	for _, n := range f.nodes[:2] {
		n.stepper.SetNodes(1, nodes)
	}
	f.drop = nil
	was := lead.state[1].Term
	for range 3 {
		lead.stepper.Receive("n3", message(pb.MsgVote, 1, 13, 11, was+50))
		f.nodes[1].stepper.Receive("n3", message(pb.MsgVote, 1, 13, 12, was+50))
		f.nodes[2].stepper.Campaign(1)
		f.tick()
	}
	if s := lead.state[1]; s.Term != was || !s.Owns {
		t.Errorf("the leader became %+v", s)
	}
	lead.out = nil
	if len(f.nodes[2].machines[1].texts()) != 0 {
		t.Error("the removed replica was sent entries")
	}
}

// countsStaleAck replaces the replica on n3 with an empty one under id, while a response of the old one is
// in flight. It reports whether the leader credits the new replica with entries that it lacks.
func countsStaleAck(t *testing.T, id uint64) bool {
	t.Helper()
	f := newTestCluster(t, 1)
	lead := f.elect(1)
	for i := range 5 {
		f.awaitReply("a write", lead.propose(1, fmt.Sprint("early ", i)), nil)
	}
	p, _ := lead.stepper.Progress(1)
	late := message(pb.MsgAppResp, 1, 13, 11, p.Term)
	late.Index = &p.Last
	f.awaitReply("removing", lead.change(1, rafthost.Change{Kind: rafthost.RemoveReplica, Replica: 13}), nil)
	f.check(f.nodes[2].stepper.Remove(1))
	f.isolate("n4") // it has nothing, and gets nothing yet
	d := f.join(id)
	nodes := lead.options(1).Nodes
	delete(nodes, 13)
	nodes[id] = d.id
	lead.stepper.SetNodes(1, nodes)
	f.awaitReply("adding", lead.change(1, rafthost.Change{Kind: rafthost.AddLearner, Replica: id}), nil)
	lead.stepper.Receive(d.id, late)
	f.settle()
	p, _ = lead.stepper.Progress(1)
	own, _ := d.stepper.Progress(1)
	i := slices.IndexFunc(p.Peers, func(x rafthost.Peer) bool { return x.Replica == id })
	return p.Peers[i].Match > own.Last
}

// This test shows why replica ids are never reused.
func TestReusedReplicaIDBreaksTheGroup(t *testing.T) {
	if countsStaleAck(t, 99) {
		t.Error("the leader credits a new replica with the entries of the one that it replaces")
	}
	if !countsStaleAck(t, 13) {
		t.Error("an id used twice does no harm here: this test cannot find it")
	}
}
