package rafthost_test

import (
	"fmt"
	"testing"

	pb "go.etcd.io/raft/v3/raftpb"

	"tidal/node/internal/format/raftwire"
	"tidal/node/internal/raft/rafthost"
)

// electionTicks is the steppers' own default.
const electionTicks = 10

// markAllAlive reports all peers as up on every node.
func (f *testCluster) markAllAlive() {
	for _, n := range f.nodes {
		for _, x := range f.nodes {
			if x != n {
				n.stepper.Alive(x.id, 1)
			}
		}
	}
}

// awaitQuiescence ticks until the nodes' groups have quiesced.
func (f *testCluster) awaitQuiescence(nodes ...*node) {
	f.Helper()
	if len(nodes) == 0 {
		nodes = f.nodes
	}
	for range 5 * electionTicks {
		awake := 0
		for _, n := range nodes {
			awake += n.stepper.Awake()
		}
		if awake == 0 {
			return
		}
		f.tick()
	}
	for _, n := range f.nodes {
		f.Errorf("%s has %d groups awake: %+v", n.id, n.stepper.Awake(), n.state)
	}
	f.Fatal("the groups never settle")
}

// count counts the messages of group 1 that leave while f runs, by kind.
func (f *testCluster) count(run func()) map[string]int {
	f.Helper()
	out := map[string]int{}
	before := f.sent
	defer func() { f.sent = before }()
	f.sent = func(_ *node, batch []byte) {
		f.check(raftwire.DecodeRaft(batch, func(m raftwire.RaftMessage) {
			kind := m.GetType().String()
			switch {
			case m.GroupHeartbeat != nil:
				kind = "word"
			case m.GetType() == raftwire.MsgTruncate:
				kind = "cut"
			case m.GetType() == pb.MsgApp && len(m.GetEntries()) == 0:
				kind = "commit"
			}
			out[kind]++
		}))
	}
	run()
	return out
}

// Caught-up replicas exchange only coalesced heartbeats, which satisfy check-quorum.
func TestCoalescedHeartbeatsSatisfyCheckQuorum(t *testing.T) {
	f := newTestCluster(t, 1) // no peer is reported as up, so nothing quiesces
	lead := f.elect(1)
	f.tick()
	term := lead.state[1].Term
	got := f.count(func() {
		for range 5 * electionTicks {
			f.tick()
		}
	})
	delete(got, "cut")                                     // announced only a few times
	if len(got) != 1 || got["word"] != 4*5*electionTicks { // to two followers, and back
		t.Errorf("%v was sent in %d ticks: want only group heartbeats, four a tick", got, 5*electionTicks)
	}
	if s := lead.state[1]; !s.Owns || s.Term != term {
		t.Errorf("the leader of term %d is %+v", term, s)
	}
	f.isolate(lead.id)
	for range 2*electionTicks + 1 {
		f.tick()
	}
	if lead.state[1].Leads {
		t.Error("a leader that hears no follower still leads")
	}
}

// A responsive follower is active in every phase of check-quorum, and an absent
// one becomes inactive in time.
func TestOnlyResponsiveFollowersStayActive(t *testing.T) {
	f := newTestCluster(t, 1)
	lead := f.elect(1)
	active := func() (n int) {
		p, _ := lead.stepper.Progress(1)
		for _, x := range p.Peers {
			if x.Active {
				n++
			}
		}
		return n
	}
	f.tick()
	for i := range 3 * electionTicks {
		lead.stepper.Tick()
		lead.pass()
		if active() != 2 {
			t.Errorf("tick %d: %d followers are active", i, active())
		}
		f.settle()
		for _, n := range f.nodes[1:] {
			n.stepper.Tick()
		}
		f.settle()
	}
	f.isolate("n3")
	for range 2*electionTicks + 1 {
		f.tick()
	}
	if active() != 1 {
		t.Errorf("%d followers are active, and one is away", active())
	}
}

// TestCommitsTravelWithHeartbeats: empty appends are not sent, and followers learn the commit index at the
// next tick. In a NeverQuiesce group they learn it at once.
func TestCommitsTravelWithHeartbeats(t *testing.T) {
	f := newTestCluster(t, 1)
	lead := f.elect(1)
	f.tick()
	var w *reply
	got := f.count(func() {
		w = lead.propose(1, "row")
		f.settle()
	})
	f.checkReply("the write", w, nil)
	if got["commit"] != 0 || got["MsgApp"] != 2 {
		t.Errorf("%v was sent for one write: want two appends and no message for the commit", got)
	}
	for _, n := range f.nodes[1:] {
		if at := n.gauges[1].Applied.Load(); at != 1 {
			t.Errorf("%s has applied entry %d before the tick", n.id, at)
		}
	}
	f.tick()
	for _, n := range f.nodes[1:] {
		if g := n.gauges[1]; g.Applied.Load() != 2 || g.Frontier.Load() != 2 {
			t.Errorf("%s has applied %d of %d after the tick", n.id, g.Applied.Load(), g.Frontier.Load())
		}
	}

	f = newRestless(t, 1)
	lead = f.elect(1)
	f.tick()
	lead.propose(1, "row")
	f.settle()
	for _, n := range f.nodes[1:] {
		if at := n.gauges[1].Applied.Load(); at != 2 {
			t.Errorf("%s has applied entry %d of a restless group", n.id, at)
		}
	}
	f.markAllAlive()
	for range 3 * electionTicks {
		f.tick()
	}
	if lead.stepper.Awake() != 1 {
		t.Error("a NeverQuiesce group has quiesced")
	}
}

func TestCoalescingDoesNotHideLostAppends(t *testing.T) {
	f := newTestCluster(t, 1)
	lead := f.elect(1)
	f.tick()
	f.drop = func(_, to string, m raftwire.RaftMessage) bool { return to == "n3" && m.GetType() == pb.MsgApp }
	for i := range 3 {
		lead.propose(1, fmt.Sprint("row ", i))
		f.settle()
	}
	f.drop = nil
	for range 3 {
		f.tick()
	}
	if got := f.nodes[2].machines[1].texts(); len(got) != 3 {
		t.Errorf("after three ticks the follower has applied %q", got)
	}
}

// An unused group stays quiesced at no cost, and wakes on demand.
func TestIdleGroupQuiescesAndWakesOnDemand(t *testing.T) {
	f := newTestCluster(t, 1, 2)
	lead := f.elect(1)
	f.markAllAlive()
	lead.propose(1, "before")
	f.awaitQuiescence()
	for range 50 {
		f.tick() // the truncation announcements end meanwhile
	}
	got := f.count(func() {
		for range 10 * electionTicks {
			f.tick()
		}
	})
	if len(got) != 0 {
		t.Errorf("%v was sent while the group was quiesced", got)
	}
	for _, n := range f.nodes {
		if at := n.gauges[1].Applied.Load(); at != 2 {
			t.Errorf("%s quiesced at entry %d, without the last commit", n.id, at)
		}
	}
	term := lead.state[1].Term
	w, r := lead.propose(1, "after"), lead.read(1)
	f.settle()
	f.checkReply("a write", w, nil)
	f.checkReply("a read", r, nil)
	for range 3 {
		f.tick()
	}
	if s := lead.state[1]; !s.Owns || s.Term != term {
		t.Errorf("waking cost the lead: %+v", s)
	}
	if n := lead.stepper.Awake(); n != 1 {
		t.Errorf("%d groups are awake, and one is used", n)
	}
	f.awaitQuiescence()
	tr := lead.transfer(1, f.nodes[1])
	f.settle()
	f.checkReply("a hand-over", tr, nil)
	f.awaitQuiescence()
	if s := f.nodes[1].state[1]; !s.Owns {
		t.Errorf("after the hand-over: %+v", s)
	}
}

// A group can be handed over after quiescing in any phase of check-quorum.
func TestQuiescedGroupCanBeTransferred(t *testing.T) {
	f := newTestCluster(t, 1)
	lead := f.elect(1)
	f.markAllAlive()
	for phase := range electionTicks + 2 {
		for range phase {
			f.tick()
		}
		lead.propose(1, "row")
		f.settle()
		f.awaitQuiescence()
		p, _ := lead.stepper.Progress(1)
		for _, x := range p.Peers {
			if !x.Active {
				t.Errorf("phase %d: %s counts as dead", phase, x.Node)
			}
		}
	}
}

func TestEachConditionKeepsGroupAwake(t *testing.T) {
	awake := func(f *testCluster, what string) {
		t.Helper()
		for range 3 * electionTicks {
			f.tick()
		}
		if f.nodes[0].stepper.Awake() == 0 {
			t.Errorf("%s: the leader has quiesced", what)
		}
	}
	f := newTestCluster(t, 1)
	f.elect(1)
	awake(f, "nobody is known to be alive")

	f = newTestCluster(t, 1)
	f.elect(1)
	f.markAllAlive()
	f.drop = func(_, to string, m raftwire.RaftMessage) bool { return to == "n3" && m.GetType() == pb.MsgApp }
	f.nodes[0].propose(1, "row")
	awake(f, "a live follower lacks an entry")

	f = newTestCluster(t, 1)
	f.elect(1)
	f.markAllAlive()
	f.drop = func(from, _ string, m raftwire.RaftMessage) bool { return from == "n3" && m.GroupHeartbeat != nil }
	awake(f, "a live follower has not said that it rests")

	f = newTestCluster(t, 1)
	f.elect(1)
	f.markAllAlive()
	f.drop = func(_, to string, m raftwire.RaftMessage) bool {
		return to != "n1" && m.GroupHeartbeat != nil && m.GroupHeartbeat.Rest
	}
	for range 3 * electionTicks {
		f.tick()
	}
	for _, n := range f.nodes[1:] {
		if n.stepper.Awake() == 0 {
			t.Errorf("%s has quiesced without its leader's proposal", n.id)
		}
	}
}

func TestGroupQuiescesWithVoterDownButNotWithoutQuorum(t *testing.T) {
	f := newTestCluster(t, 1)
	lead := f.elect(1)
	f.markAllAlive()
	f.awaitQuiescence()
	f.isolate("n3")
	for _, n := range f.nodes[:2] {
		n.stepper.Dead("n3")
	}
	w := lead.propose(1, "row")
	f.settle()
	f.checkReply("a write with one dead voter", w, nil)
	f.awaitQuiescence(f.nodes[:2]...)
	lead.stepper.Dead("n2")
	f.drop = func(string, string, raftwire.RaftMessage) bool { return true }
	for range 3 * electionTicks {
		f.tick()
	}
	if lead.state[1].Leads {
		t.Error("a leader stays quiesced after it has lost its quorum")
	}
}

func TestLeaderFailureWakesQuiescedGroup(t *testing.T) {
	f := newTestCluster(t, 1)
	lead := f.elect(1)
	f.markAllAlive()
	f.awaitQuiescence()
	f.isolate(lead.id)
	for range 5 * electionTicks {
		f.tick()
	}
	if f.nodes[1].state[1].Lead != replica(1, 1) {
		t.Fatal("a quiesced group elected a leader: the test shows nothing")
	}
	for _, n := range f.nodes[1:] {
		n.stepper.Dead(lead.id)
	}
	f.another(1, lead)
}

// electsAfterRestart restarts the node of a quiesced group's leader without opening its replica, and
// reports whether the others elect a leader in time.
func electsAfterRestart(t *testing.T, d rafthost.Defect) bool {
	t.Helper()
	f := newClusterWithDefect(t, d, 1)
	lead := f.elect(1)
	f.markAllAlive()
	f.awaitQuiescence()
	f.isolate(lead.id)
	for _, n := range f.nodes[1:] {
		n.stepper.Alive(lead.id, 2)
	}
	for range 20 * electionTicks {
		f.tick()
		for _, n := range f.nodes[1:] {
			if n.state[1].Owns {
				return true
			}
		}
	}
	return false
}

// A restart too short for the failure detector still ends the node's leaderships.
func TestNewIncarnationEndsLeaderships(t *testing.T) {
	if !electsAfterRestart(t, rafthost.NoDefect) {
		t.Error("no leader was elected")
	}
	if electsAfterRestart(t, rafthost.IncarnationNoDeath) {
		t.Error("the defect changes nothing: the test proves nothing")
	}
}

// The start counter begins again with a new disk. Otherwise the node would stay down,
// and groups would quiesce without it.
func TestNodeWithReplacedDiskCountsAsLive(t *testing.T) {
	f := newTestCluster(t, 1)
	lead := f.elect(1)
	f.markAllAlive()
	back := f.nodes[1]
	for _, n := range f.nodes {
		if n != back {
			n.stepper.Alive(back.id, 7)
		}
	}
	f.awaitQuiescence()
	f.isolate(back.id)
	for _, n := range f.nodes {
		if n != back {
			n.stepper.Dead(back.id)
			n.stepper.Replaced(back.id)
			n.stepper.Alive(back.id, 1)
		}
	}
	for range 5 * electionTicks {
		f.tick()
	}
	if lead.stepper.Awake() == 0 {
		t.Error("the group has quiesced although a live node does not answer")
	}
	p, _ := lead.stepper.Progress(1)
	for _, x := range p.Peers {
		if x.Node == back.id && x.Active {
			t.Error("a node that does not answer is active")
		}
	}
}

// orphan takes a group's only leader away before the others know another.
func orphan(t *testing.T, d rafthost.Defect) bool {
	t.Helper()
	f := newClusterWithDefect(t, d, 1)
	f.markAllAlive()
	f.settle()
	for range 20 * electionTicks {
		f.tick()
		for _, n := range f.nodes {
			if n.state[1].Owns {
				return true
			}
		}
	}
	return false
}

func TestLeaderlessGroupNeverQuiesces(t *testing.T) {
	if !orphan(t, rafthost.NoDefect) {
		t.Error("no leader was elected")
	}
	if orphan(t, rafthost.QuietWithoutLeader) {
		t.Error("the defect changes nothing: the test proves nothing")
	}
}

// catchesUpOnReconnect lets a follower miss the last entry before its group quiesces, and reports whether
// it has the entry two ticks after reconnecting.
func catchesUpOnReconnect(t *testing.T, d rafthost.Defect) bool {
	t.Helper()
	f := newClusterWithDefect(t, d, 1)
	lead, away := f.elect(1), f.nodes[2]
	f.markAllAlive()
	f.awaitQuiescence()
	f.isolate(away.id)
	for _, n := range f.nodes[:2] {
		n.stepper.Dead(away.id)
	}
	lead.propose(1, "missed")
	f.awaitQuiescence(f.nodes[:2]...)
	f.drop = nil
	// The connection is restored before the other side detects a failure, and without a restart.
	lead.stepper.PeerConnected(away.id)
	for range 2 {
		f.tick()
	}
	return away.gauges[1].Applied.Load() == lead.gauges[1].Applied.Load()
}

// A new connection probes the followers of all groups, even quiesced ones.
func TestNewConnectionProbesQuiescedFollowers(t *testing.T) {
	if !catchesUpOnReconnect(t, rafthost.NoDefect) {
		t.Error("the follower lacks the entry")
	}
	if catchesUpOnReconnect(t, rafthost.NoWordToReturning) {
		t.Error("the defect changes nothing: the test proves nothing")
	}
}

// diverged gives a deposed leader with an unreplicated entry the new leader's heartbeats, but not its appends.
func diverged(t *testing.T, d rafthost.Defect) (texts []string) {
	t.Helper()
	f := newClusterWithDefect(t, d, 1)
	old := f.elect(1)
	f.tick()
	f.isolate(old.id)
	for range 5 {
		old.propose(1, "own")
	}
	f.settle()
	next := f.another(1, old)
	next.propose(1, "other")
	f.settle()
	f.drop = func(_, to string, m raftwire.RaftMessage) bool { return to == old.id && m.GetType() == pb.MsgApp }
	for range 3 {
		f.tick()
	}
	return old.machines[1].texts()
}

func TestHeartbeatCommitsOnlyEntriesItsReceiverHas(t *testing.T) {
	if got := diverged(t, rafthost.NoDefect); len(got) != 0 {
		t.Errorf("a deposed leader applied %q", got)
	}
	if got := diverged(t, rafthost.CommitNotCapped); len(got) == 0 {
		t.Error("the defect changes nothing: the test proves nothing")
	}
}
