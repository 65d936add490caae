package rafthost_test

import (
	"testing"
	"time"

	pb "go.etcd.io/raft/v3/raftpb"

	"tidal/node/internal/format/raftwire"
	"tidal/node/internal/raft/rafthost"
)

// kill reports a node as down to all others, and drops its messages.
func (f *testCluster) kill(n *node) {
	f.isolate(n.id)
	for _, x := range f.nodes {
		if x != n {
			x.stepper.Dead(n.id)
		}
	}
}

// turn advances the clock to the next replica's campaign.
func (f *testCluster) turn() {
	f.Helper()
	f.now += 50 * time.Millisecond
	f.settle()
}

// owner returns a group's owner, ignoring the node but; nil if there is none.
func (f *testCluster) owner(group uint64, but *node) *node {
	for _, n := range f.nodes {
		if n != but && n.state[group].Owns {
			return n
		}
	}
	return nil
}

// electsWithoutTicks kills the leader of a quiesced group, and reports whether another replica owns it
// before any tick.
func electsWithoutTicks(t *testing.T, d rafthost.Defect) bool {
	t.Helper()
	f := newClusterWithDefect(t, d, 1)
	lead := f.elect(1)
	f.markAllAlive()
	f.awaitQuiescence()
	f.kill(lead)
	f.settle()
	return f.owner(1, lead) != nil
}

func TestDeadLeaderIsReplacedWithoutTimeout(t *testing.T) {
	if !electsWithoutTicks(t, rafthost.NoDefect) {
		t.Error("no leader was elected")
	}
	if electsWithoutTicks(t, rafthost.CampaignOnly) {
		t.Error("a leader was elected despite the defect: the test proves nothing")
	}
}

// The first survivor campaigns at once, and the second only if the first loses.
func TestSurvivorsCampaignInTurn(t *testing.T) {
	f := newTestCluster(t, 1)
	lead := f.elect(1)
	f.markAllAlive()
	f.kill(lead)
	f.settle()
	if n := f.owner(1, lead); n != f.nodes[1] {
		t.Fatalf("%+v owns the group: want n2, which is first", n)
	}
	if term := f.nodes[1].state[1].Term; term != lead.state[1].Term+1 {
		t.Errorf("it does in term %d after term %d: votes were split", term, lead.state[1].Term)
	}

	f = newTestCluster(t, 1)
	lead = f.elect(1)
	f.markAllAlive()
	f.drop = func(_, to string, _ raftwire.RaftMessage) bool { return to == "n2" }
	f.checkReply("a write that n2 lacks", f.settled(lead.propose(1, "row")), nil)
	f.kill(lead)
	f.settle()
	if n := f.owner(1, lead); n != nil {
		t.Fatalf("%s was elected, and lacks what was acknowledged", n.id)
	}
	f.turn()
	if n := f.owner(1, lead); n != f.nodes[2] {
		t.Errorf("%+v owns the group: want n3, whose turn it is", n)
	}
}

func (f *testCluster) settled(r *reply) *reply {
	f.Helper()
	f.settle()
	return r
}

// The first replica to suspect the leader wins as soon as a second does, without a new pre-vote.
func TestEarlyPreVoteIsAnsweredOnceLeaderIsSuspected(t *testing.T) {
	f := newTestCluster(t, 1)
	lead := f.elect(1)
	f.markAllAlive()
	f.isolate(lead.id)
	f.nodes[1].stepper.Dead(lead.id)
	f.settle()
	if f.owner(1, lead) != nil {
		t.Fatal("one elects another alone")
	}
	f.nodes[2].stepper.Dead(lead.id)
	f.settle()
	if n := f.owner(1, lead); n != f.nodes[1] || n.state[1].Term != lead.state[1].Term+1 {
		t.Errorf("%+v owns the group: want n2, which asked before", n)
	}
}

func TestPreferredNodeCampaignsFirst(t *testing.T) {
	f := &testCluster{T: t, groups: []uint64{1}, prefer: func(_ uint64, node string) uint64 { return uint64(node[1]) }}
	f.start()
	lead := f.elect(1)
	f.markAllAlive()
	f.kill(lead)
	f.settle()
	if n := f.owner(1, lead); n != f.nodes[2] {
		t.Errorf("%+v owns the group: want n3, which it prefers", n)
	}
}

// partial cuts the leader off from one of its two followers, and returns the terms
// before and after.
func partial(t *testing.T, d rafthost.Defect) (before, after uint64) {
	t.Helper()
	f := newClusterWithDefect(t, d, 1)
	lead := f.elect(1)
	f.markAllAlive()
	f.awaitQuiescence()
	f.drop = func(from, to string, _ raftwire.RaftMessage) bool {
		return (from == "n1" && to == "n2") || (from == "n2" && to == "n1")
	}
	before = lead.state[1].Term
	f.nodes[0].stepper.Dead("n2")
	f.nodes[1].stepper.Dead("n1")
	f.settle()
	for range 3 {
		f.tick()
	}
	return before, f.nodes[2].state[1].Term
}

// A follower cut off from a healthy leader disrupts nothing.
func TestCutOffFollowerDisruptsNothing(t *testing.T) {
	if before, after := partial(t, rafthost.NoDefect); after != before {
		t.Errorf("term %d became %d", before, after)
	}
	if before, after := partial(t, rafthost.TimeoutNowFromAnyone); after == before {
		t.Error("the defect changes nothing: the test proves nothing")
	}
}

// obeysFollower sends MsgTimeoutNow from one follower to another, and reports whether the leader changes.
func obeysFollower(t *testing.T, d rafthost.Defect) bool {
	t.Helper()
	f := newClusterWithDefect(t, d, 1)
	lead := f.elect(1)
	f.tick()
	f.nodes[1].stepper.Receive("n3", message(pb.MsgTimeoutNow, 1, replica(1, 3), replica(1, 2), lead.state[1].Term))
	f.settle()
	return !lead.state[1].Leads
}

// A group is handed over by its leader alone.
func TestOnlyLeaderCanOrderTransfer(t *testing.T) {
	if obeysFollower(t, rafthost.NoDefect) {
		t.Error("the leader was deposed")
	}
	if !obeysFollower(t, rafthost.TimeoutNowFromAnyone) {
		t.Error("the defect changes nothing: the test proves nothing")
	}
}

// A hand-over succeeds although a follower briefly suspected the leader.
func TestTransferSucceedsAfterFalseSuspicion(t *testing.T) {
	f := newTestCluster(t, 1)
	lead := f.elect(1)
	f.markAllAlive()
	f.tick()
	f.drop = func(_, _ string, m raftwire.RaftMessage) bool { return m.GetType() == pb.MsgPreVote }
	f.nodes[1].stepper.Dead("n1")
	f.settle()
	f.nodes[1].stepper.Alive("n1", 1)
	r := lead.transfer(1, f.nodes[1])
	f.settle()
	f.open("the transfer, whose target stands for election", r)
	for range 2 {
		f.tick()
	}
	f.checkReply("the transfer", r, nil)
	if !f.nodes[1].state[1].Owns {
		t.Errorf("its target is %+v", f.nodes[1].state[1])
	}
}

// electsDespiteLateHeartbeats keeps delivering a dead leader's heartbeats to both survivors, and reports
// whether they elect a new leader.
func electsDespiteLateHeartbeats(t *testing.T, d rafthost.Defect) bool {
	t.Helper()
	f := newClusterWithDefect(t, d, 1)
	lead := f.elect(1)
	f.markAllAlive()
	f.tick()
	var words []envelope
	f.sent = func(n *node, batch []byte) {
		if n == lead {
			words = append(words, envelope{batch: batch})
		}
	}
	lead.stepper.Tick()
	lead.pass()
	f.sent = nil
	f.kill(lead)
	for range 10 {
		for _, n := range f.nodes[1:] {
			for _, w := range words {
				f.check(n.stepper.Deliver(lead.id, 1, w.batch))
			}
		}
		f.turn()
	}
	return f.owner(1, lead) != nil
}

func TestDelayedMessagesDoNotRestoreDeadLeader(t *testing.T) {
	if !electsDespiteLateHeartbeats(t, rafthost.NoDefect) {
		t.Error("no leader was elected")
	}
	if electsDespiteLateHeartbeats(t, rafthost.DeadFrames) {
		t.Error("the defect changes nothing: the test proves nothing")
	}
}

// Messages of a later start are accepted and those of an earlier one dropped. A
// node considered down is accepted again after Alive.
func TestOnlyMessagesOfLatestIncarnationAreAccepted(t *testing.T) {
	f := newTestCluster(t, 1)
	f.elect(1)
	f.markAllAlive()
	n := f.nodes[1]
	hears := func(start uint64) bool {
		m := message(pb.MsgHeartbeat, 1, replica(1, 1), replica(1, 2), 9)
		f.check(n.stepper.Deliver("n1", start, raftwire.AppendRaft(raftwire.NewRaftBatch(), 1, m.Message)))
		f.settle()
		p, _ := n.stepper.Progress(1)
		return p.Term == 9
	}
	n.stepper.Alive("n1", 3)
	f.settle()
	if hears(2) {
		t.Error("a start that is over is heard")
	}
	n.stepper.Dead("n1")
	if hears(3) {
		t.Error("messages of an incarnation that is down are accepted")
	}
	n.stepper.Alive("n1", 3)
	if !hears(3) {
		t.Error("messages of a live incarnation are dropped")
	}
}

// A leader without a live quorum appends nothing. Parked proposals succeed when the quorum
// returns, and are refused if another replica leads.
func TestProposalsAreParkedWithoutLiveQuorum(t *testing.T) {
	f := newTestCluster(t, 1)
	lead := f.elect(1)
	f.markAllAlive()
	f.tick()
	last := func() uint64 {
		p, _ := lead.stepper.Progress(1)
		return p.Last
	}
	was := last()
	lead.stepper.Dead("n2")
	r := lead.propose(1, "with one of two")
	f.settle()
	f.checkReply("a write with a quorum", r, nil)
	was++
	if last() != was {
		t.Fatalf("the log ends at %d, want %d", last(), was)
	}
	lead.stepper.Dead("n3")
	r = lead.propose(1, "parked")
	f.settle()
	f.open("a write without a quorum", r)
	if last() != was {
		t.Errorf("it is in the log, which ends at %d", last())
	}
	lead.stepper.Alive("n3", 1)
	f.settle()
	f.open("a write before the quorum has answered", r)
	f.tick()
	f.checkReply("a write that waited for the quorum", r, nil)

	lead.stepper.Dead("n3")
	f.isolate(lead.id)
	r = lead.propose(1, "never")
	f.settle()
	for _, n := range f.nodes[1:] {
		n.stepper.Dead(lead.id)
	}
	f.turn()
	next := f.owner(1, lead)
	if next == nil {
		t.Fatal("no other replica was elected")
	}
	f.open("a write without a quorum", r)
	f.drop = nil
	next.stepper.Alive(lead.id, 1)
	lead.stepper.Alive(next.id, 1)
	f.tick()
	f.checkReply("it, when another leads", r, rafthost.ErrNotLeader)
}

// deposed partitions a leader with an appended write, and returns the write's reply after a replica that
// also has it takes over.
func deposed(t *testing.T, d rafthost.Defect) *reply {
	t.Helper()
	f := newClusterWithDefect(t, d, 1)
	lead := f.elect(1)
	f.markAllAlive()
	f.tick()
	f.drop = func(_, to string, _ raftwire.RaftMessage) bool { return to == lead.id } // the leader receives no response
	r := lead.propose(1, "row")
	f.settle()
	f.kill(lead)
	f.turn()
	f.drop = nil
	for _, n := range f.nodes[1:] {
		n.stepper.Alive(lead.id, 1)
	}
	f.tick()
	if got := lead.machines[1].texts(); len(got) != 1 || got[0] != "row" {
		t.Fatalf("%q was applied: want the write", got)
	}
	return r
}

func TestAppendedWriteIsNeverReportedAsNotDone(t *testing.T) {
	f := &testCluster{T: t}
	f.checkReply("a write that was appended", deposed(t, rafthost.NoDefect), rafthost.ErrUnknown)
	if r := deposed(t, rafthost.StaleAppended); r.err != rafthost.ErrNotLeader { //nolint:errorlint // the very error
		t.Errorf("with the defect the result is %v: the test proves nothing", r.err)
	}
}

// Leaderless replicas with a live quorum campaign before raft's election timeout.
func TestLeaderlessReplicasCampaignBeforeElectionTimeout(t *testing.T) {
	for _, met := range []bool{true, false} {
		f := newTestCluster(t, 1)
		if met {
			f.markAllAlive()
		}
		ticks := 0
		for ; ticks < electionTicks-1 && f.owner(1, nil) == nil; ticks++ {
			f.tick()
		}
		if f.owner(1, nil) != nil != met {
			t.Errorf("nodes are connected: %v; a leader after %d ticks: %v", met, ticks, !met)
		}
	}
}

// Only under overload do replicas leave the term of a hand-over to raft's timeout.
func TestOverloadLeavesTransferTermToElectionTimeout(t *testing.T) {
	for _, overloaded := range []bool{true, false} {
		f := newTestCluster(t, 1)
		lead := f.elect(1)
		f.markAllAlive()
		for _, n := range f.nodes {
			n.stepper.SetOverloaded(overloaded)
		}
		f.tick()
		next := lead.state[1].Term + 1
		f.drop = func(_, _ string, m raftwire.RaftMessage) bool { return m.GetType() == pb.MsgVoteResp }
		lead.transfer(1, f.nodes[1])
		f.settle()
		for range electionTicks - 1 {
			f.tick()
		}
		if term := lead.state[1].Term; term == next != overloaded {
			t.Errorf("overloaded: %t; the hand-over began term %d, and now it is %d", overloaded, next, term)
		}
		f.drop = nil
		f.another(1, nil)
	}
}
