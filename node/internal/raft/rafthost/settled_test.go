package rafthost_test

import (
	"bytes"
	"slices"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	pb "go.etcd.io/raft/v3/raftpb"

	"tidal/node/internal/format/raftwire"
	"tidal/node/internal/raft/rafthost"
)

// until is like settle, but stops at the first pass after which a condition holds.
func (f *testCluster) until(what string, holds func() bool) {
	f.Helper()
	for range 1000 {
		for _, n := range f.nodes {
			if n.stepper.Dirty() {
				n.pass()
			}
			if holds() {
				return
			}
		}
		for _, n := range f.nodes {
			out := n.out
			n.out = nil
			for _, p := range out {
				f.deliver(n, p)
			}
		}
	}
	f.Fatal("never: " + what)
}

// without reports whether a leader has settled a configuration in which a replica has
// no vote.
func (n *node) without(id uint64) bool {
	p, _ := n.stepper.Progress(1)
	return p.Conf.Settled && !slices.Contains(p.Conf.Voters, id)
}

// elects ticks until one of some nodes owns group 1, and reports whether one does.
func (f *testCluster) elects(nodes ...*node) bool {
	f.Helper()
	for range 100 {
		f.tick()
		if slices.ContainsFunc(nodes, func(n *node) bool { return n.state[1].Owns }) {
			return true
		}
	}
	return false
}

// replace adds n4 to group 1 as a learner, and begins to swap it for n3.
func (f *testCluster) replace(lead *node) (comes *node, r *reply) {
	f.Helper()
	comes = f.join(99)
	f.awaitReply("adding a learner", lead.change(1, rafthost.Change{Kind: rafthost.AddLearner, Replica: 99}), nil)
	f.tick()
	f.tick()
	return comes, lead.change(1,
		rafthost.Change{Kind: rafthost.AddVoter, Replica: 99}, rafthost.Change{Kind: rafthost.RemoveReplica, Replica: 13})
}

// dropReplica deletes the replica on n3, and gives the other nodes the new placement.
func (f *testCluster) dropReplica(nodes map[uint64]string) {
	f.Helper()
	f.check(f.nodes[2].stepper.Remove(1))
	for _, n := range f.nodes {
		n.stepper.SetNodes(1, nodes)
	}
}

// survivesLeaderLoss moves a replica from n3 to n4, deletes the old one as soon as the leader allows it,
// and kills the leader. It reports whether the two remaining voters elect a new one.
func survivesLeaderLoss(t *testing.T, d rafthost.Defect) bool {
	t.Helper()
	f := newClusterWithDefect(t, d, 1)
	lead := f.elect(1)
	comes, _ := f.replace(lead)
	f.until("the replica may be dropped", func() bool { return lead.without(13) })
	f.dropReplica(map[uint64]string{11: "n1", 12: "n2", 99: comes.id})
	f.isolate(lead.id)
	return f.elects(f.nodes[1], comes)
}

// This test shows the need for Conf.Settled: while only the leader knows that the joint
// configuration was left, the others need both majorities.
func TestReplicaIsDroppedOnlyAfterConfigurationSettles(t *testing.T) {
	if !survivesLeaderLoss(t, rafthost.NoDefect) {
		t.Error("two of three voters are live, and there is no leader")
	}
	if survivesLeaderLoss(t, rafthost.LeadersWord) {
		t.Error("dropping a replica before the change has settled does no harm: this test cannot find it")
	}
}

// This test has a leader die that alone knew that the joint configuration was
// left. The next one needs the replica that leaves for its election, and settles the
// configuration before that replica may go.
func TestNextLeaderSettlesConfigurationOfDeadLeader(t *testing.T) {
	f := newTestCluster(t, 1)
	lead := f.elect(1)
	comes, r := f.replace(lead)
	f.until("the leader has left the joint configuration", func() bool {
		p, _ := lead.stepper.Progress(1)
		return !p.Conf.Joint && !slices.Contains(p.Conf.Voters, 13)
	})
	if lead.without(13) {
		t.Error("the change is settled although only the leader knows of it")
	}
	f.isolate(lead.id)
	next := f.another(1, lead)
	f.until("the next leader settles it", func() bool { return next.without(13) })
	f.dropReplica(map[uint64]string{11: "n1", 12: "n2", 99: comes.id})
	f.drop = nil
	f.tick()
	f.checkReply("the change, for who lost the group", r, rafthost.ErrUnknown)
	f.isolate(next.id)
	if !f.elects(lead, f.nodes[1], comes) {
		t.Error("two of three voters are live, and there is no leader")
	}
}

// soleVoterRecovers moves the only voter from n1 to n2, deletes the old replica as soon as allowed, and
// crashes n2. It reports whether n2 leads again.
func soleVoterRecovers(t *testing.T, d rafthost.Defect) bool {
	t.Helper()
	f := newClusterWithDefect(t, d)
	f.groups = []uint64{1}
	for _, n := range f.nodes {
		n.machines[1], n.gauges[1] = &machine{group: 1}, &rafthost.Gauge{}
	}
	join := func(n *node) {
		o := n.options(1)
		o.Voters = []uint64{11}
		f.check(n.stepper.Add(o))
	}
	join(f.nodes[0])
	join(f.nodes[1])
	lead := f.elect(1)
	f.awaitReply("a write", lead.propose(1, "before"), nil)
	f.awaitReply("a second voter", lead.change(1, rafthost.Change{Kind: rafthost.AddVoter, Replica: 12}), nil)
	f.tick()
	next := f.nodes[1]
	f.awaitReply("handing over", lead.transfer(1, next), nil)
	next.change(1, rafthost.Change{Kind: rafthost.RemoveReplica, Replica: 11})
	f.until("the old one may be dropped", func() bool { return next.without(11) })
	f.check(lead.stepper.Remove(1))
	f.groups = nil
	next.crash()
	f.groups = []uint64{1}
	next.machines[1], next.gauges[1] = &machine{group: 1}, &rafthost.Gauge{}
	join(next)
	return f.elects(next)
}

// This test is TestReplicaIsDroppedOnlyAfterConfigurationSettles with one voter, which is a
// majority by itself: it must know from its disk.
func TestSoleVoterKeepsSettledConfigurationAcrossCrash(t *testing.T) {
	if !soleVoterRecovers(t, rafthost.NoDefect) {
		t.Error("the only voter lives, and does not lead")
	}
	if soleVoterRecovers(t, rafthost.LeadersWord) {
		t.Error("it led without knowing: this test cannot find it")
	}
}

// staysJoint fails a hand-over while a joint configuration is applied, with no later writes. It reports
// whether the configuration stays joint.
func staysJoint(t *testing.T, d rafthost.Defect) bool {
	t.Helper()
	f := newClusterWithDefect(t, d, 1)
	lead := f.elect(1)
	comes, r := f.replace(lead)
	f.isolate("n2")
	lead.pass()
	tr := lead.transfer(1, f.nodes[1])
	for range 100 {
		f.tick()
	}
	f.checkReply("the hand-over", tr, rafthost.ErrTransfer)
	p, _ := lead.stepper.Progress(1)
	if !p.Conf.Joint {
		f.checkReply("the change", r, nil)
		f.conf(lead, []uint64{11, 12, 99}, nil)
		f.conf(comes, []uint64{11, 12, 99}, nil)
	}
	return p.Conf.Joint
}

// This test makes raft drop its proposal to leave a joint configuration.
func TestJointConfigurationIsLeftWithoutWrites(t *testing.T) {
	if staysJoint(t, rafthost.NoDefect) {
		t.Error("the group stays in a joint configuration without writes")
	}
	if !staysJoint(t, rafthost.JointLeftByRaft) {
		t.Error("raft did not drop its proposal to leave the joint configuration: this test cannot find it")
	}
}

// enterJoint begins to replace the voters on n2 and n3 by two on new nodes. It returns as soon as the leader has applied
// the joint configuration.
func (f *testCluster) enterJoint(lead *node) {
	f.Helper()
	nodes := lead.options(1).Nodes
	for _, id := range []uint64{98, 99} {
		nodes[id] = f.join(id).id
		for _, n := range f.nodes {
			n.stepper.SetNodes(1, nodes)
		}
		f.awaitReply("adding a learner", lead.change(1, rafthost.Change{Kind: rafthost.AddLearner, Replica: id}), nil)
	}
	f.markAllAlive()
	f.tick()
	f.tick()
	lead.change(1,
		rafthost.Change{Kind: rafthost.AddVoter, Replica: 98}, rafthost.Change{Kind: rafthost.AddVoter, Replica: 99},
		rafthost.Change{Kind: rafthost.RemoveReplica, Replica: 12}, rafthost.Change{Kind: rafthost.RemoveReplica, Replica: 13})
	joint := func() bool {
		p, _ := lead.stepper.Progress(1)
		return p.Conf.Joint
	}
	f.until("the configuration is joint", joint)
}

// This test kills the outgoing voters of a joint configuration. A majority of only the new voters
// is no quorum, so the leader parks proposals.
func TestJointConfigurationNeedsBothMajorities(t *testing.T) {
	f := newTestCluster(t, 1)
	lead := f.elect(1)
	f.enterJoint(lead)
	f.isolate(lead.id) // the exit entry is not replicated
	for _, id := range []string{"n2", "n3"} {
		lead.stepper.Dead(id)
	}
	was, _ := lead.stepper.Progress(1)
	r := lead.propose(1, "parked")
	f.settle()
	f.open("a write", r)
	if p, _ := lead.stepper.Progress(1); p.Last > was.Last+1 {
		t.Errorf("it is in the log, which ended at %d and ends at %d", was.Last, p.Last)
	}
	f.drop = nil
	for _, id := range []string{"n2", "n3"} {
		lead.stepper.Alive(id, 1)
	}
	f.tick()
	f.tick()
	f.checkReply("the write, when all live", r, nil)
}

// pair has n1 and n2 hold the only voters of group 1; n1 leads.
func (f *testCluster) pair() (lead, other *node) {
	f.Helper()
	f.groups = []uint64{1}
	for _, n := range f.nodes[:2] {
		f.member(n)
	}
	return f.elect(1), f.nodes[1]
}

// member adds a replica of a group whose first voters are on n1 and n2.
func (f *testCluster) member(n *node) {
	f.Helper()
	n.machines[1], n.gauges[1] = &machine{group: 1}, &rafthost.Gauge{}
	o := n.options(1)
	o.Voters = o.Voters[:2]
	f.check(n.stepper.Add(o))
}

// This test removes a voter whose confirmation a read is waiting for.
func TestPendingReadSurvivesRemovalOfVoter(t *testing.T) {
	f := newTestCluster(t)
	lead, other := f.pair()
	r := lead.change(1, rafthost.Change{Kind: rafthost.RemoveReplica, Replica: 12})
	lead.pass()
	f.drop = func(_, _ string, m raftwire.RaftMessage) bool { return m.GetType() == pb.MsgHeartbeatResp }
	waits := lead.read(1)
	f.settle()
	f.checkReply("the removal", r, nil)
	f.checkReply("a read from before", waits, nil)
	later := lead.read(1)
	f.settle()
	f.checkReply("a read after it", later, nil)
	f.check(other.stepper.Remove(1))
}

// This test crashes a leader that is removing the other voter, just as a write is sent to
// that voter. If only the removed voter had the write, it would reject the leader and never campaign
// itself.
func TestNoWriteIsAppendedBehindPendingChange(t *testing.T) {
	f := newTestCluster(t)
	lead, other := f.pair()
	f.awaitReply("a write before", lead.propose(1, "before"), nil)
	lead.change(1, rafthost.Change{Kind: rafthost.RemoveReplica, Replica: 12})
	for _, n := range []*node{lead, other} { // the answer reaches the leader together with the write
		n.pass()
		out := n.out
		n.out = nil
		for _, p := range out {
			f.deliver(n, p)
		}
	}
	var left *vfs.MemFS // the crash image
	f.sent = func(n *node, batch []byte) {
		f.check(raftwire.DecodeRaft(batch, func(m raftwire.RaftMessage) {
			for _, e := range m.GetEntries() {
				if n == lead && left == nil && bytes.HasSuffix(e.GetData(), []byte("behind")) {
					left = n.fs.CrashClone(vfs.CrashCloneCfg{})
				}
			}
		}))
	}
	lead.propose(1, "behind")
	f.settle()
	f.tick()
	f.sent = nil
	if left == nil {
		left = lead.fs.CrashClone(vfs.CrashCloneCfg{})
	}
	f.check(lead.db.Close())
	lead.fs, lead.out, f.groups = left, nil, nil
	lead.open()
	f.member(lead)
	if !f.elects(lead, other) {
		p, _ := lead.stepper.Progress(1)
		q, _ := other.stepper.Progress(1)
		t.Errorf("all voters are live, and there is no leader: %+v and %+v", p, q)
	}
}
