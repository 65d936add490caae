package rafthost_test

import (
	"slices"
	"testing"

	pb "go.etcd.io/raft/v3/raftpb"

	"tidal/node/internal/format/raftwire"
	"tidal/node/internal/raft/rafthost"
)

// newDeferring returns a cluster with one group, which n1 leads, and whose nodes defer work as a Host does.
func newDeferring(t *testing.T) (f *testCluster, lead, follower *node) {
	t.Helper()
	f = (&testCluster{T: t, groups: []uint64{1}, defers: true}).start()
	lead = f.elect(1)
	f.tick()
	return f, lead, f.nodes[1]
}

// readAsFollower returns a reply whose answer is the texts that the replica had applied at the end of the read.
func (n *node) readAsFollower() *reply {
	r := &reply{}
	n.stepper.ReadAsFollower(1, func(err error) {
		r.answer, r.err = n.machines[1].texts(), err
		r.times++
	})
	return r
}

func (f *testCluster) checkRead(r *reply, want ...string) {
	f.Helper()
	f.checkReply("the read", r, nil)
	if got, _ := r.answer.([]string); !slices.Equal(got, want) {
		f.Errorf("the read has seen %q, want %q", got, want)
	}
}

func TestFollowerReadsAcknowledgedWritesAfterOneRoundTrip(t *testing.T) {
	f, lead, follower := newDeferring(t)
	lead.propose(1, "row")
	f.settle()
	messages := 0
	f.drop = func(string, string, raftwire.RaftMessage) bool {
		messages++
		return false
	}
	first, second := follower.readAsFollower(), follower.readAsFollower()
	f.settle()
	f.checkRead(first, "row")
	f.checkRead(second, "row")
	if messages != 2 {
		t.Errorf("two reads took %d messages, want a question and an answer", messages)
	}
}

func TestFollowerThatLacksEntriesRefusesReadsAtOnce(t *testing.T) {
	f, lead, follower := newDeferring(t)
	f.isolate(follower.id)
	lead.propose(1, "row")
	f.settle()
	f.drop = nil
	r := follower.readAsFollower()
	f.settle()
	f.checkReply("the read", r, rafthost.ErrNotFollowing)
}

func TestUnansweredFollowerRefusesReadsForAWhile(t *testing.T) {
	f, _, follower := newDeferring(t)
	f.drop = func(_, _ string, m raftwire.RaftMessage) bool { return m.GetType() == raftwire.MsgReadQuestion }
	lost := follower.readAsFollower()
	f.settle()
	for range electionTicks + 1 {
		f.open("the read", lost)
		f.tick()
	}
	f.checkReply("the read without an answer", lost, rafthost.ErrNotFollowing)
	next := follower.readAsFollower()
	f.settle()
	f.checkReply("the next read", next, rafthost.ErrNotFollowing)
	f.drop = nil
	for range electionTicks {
		f.tick()
	}
	later := follower.readAsFollower()
	f.settle()
	f.checkRead(later)
}

func TestReadIndexOfAnEarlierRunAnswersNoRead(t *testing.T) {
	f, lead, follower := newDeferring(t)
	var delayed raftwire.RaftMessage
	holdAnswers := func(_, _ string, m raftwire.RaftMessage) bool {
		if m.GetType() == raftwire.MsgReadAnswer && delayed.Message == nil {
			delayed = m
		}
		return m.GetType() == raftwire.MsgReadAnswer
	}
	f.drop = holdAnswers
	follower.readAsFollower()
	f.settle()
	follower.crash()
	lead.propose(1, "row")
	f.settle()
	r := follower.readAsFollower()
	f.settle()
	follower.stepper.Receive(lead.id, delayed)
	f.settle()
	f.open("the read", r)
}

func TestDeferredCommitReachesFollowersWithoutASync(t *testing.T) {
	f, lead, follower := newDeferring(t)
	lead.propose(1, "row")
	f.settle()
	if len(follower.machines[1].texts()) > 0 || !lead.stepper.HasDeferred() {
		t.Fatal("the commit was not deferred")
	}
	synced := follower.stepper.Synced()
	lead.stepper.RunDeferred()
	f.settle()
	if got := follower.machines[1].texts(); len(got) != 1 || follower.stepper.Synced() != synced {
		t.Errorf("the follower has applied %q, with %d syncs", got, follower.stepper.Synced()-synced)
	}
}

// requireSafeUnless runs a scenario with and without a defect. It must be safe exactly without it.
func requireSafeUnless(t *testing.T, defect rafthost.Defect, safe func(f *testCluster, lead *node) bool) {
	t.Helper()
	for _, d := range []rafthost.Defect{rafthost.NoDefect, defect} {
		f := newClusterWithDefect(t, d, 1)
		lead := f.elect(1)
		f.tick()
		if got := safe(f, lead); got != (d == rafthost.NoDefect) {
			t.Errorf("with defect %d, safe is %t", d, got)
		}
	}
}

func TestDeposedLeaderGivesNoReadIndex(t *testing.T) {
	requireSafeUnless(t, rafthost.AnyReplicaAnswers, func(f *testCluster, old *node) bool {
		follower, next := f.nodes[1], f.nodes[2]
		f.isolate(follower.id)
		old.stepper.Transfer(1, replica(1, next.at), func(error) {})
		f.settle()
		write := next.propose(1, "row")
		f.settle()
		f.checkReply("the write", write, nil)
		answered := false
		f.drop = func(_, _ string, m raftwire.RaftMessage) bool {
			answered = answered || (m.GetType() == raftwire.MsgReadAnswer && m.GetCommit() != 0)
			return false
		}
		r := follower.readAsFollower()
		f.settle()
		f.checkReply("the read", r, rafthost.ErrNotFollowing)
		return !answered
	})
}

func TestQuestionOfALearnerConfirmsNoLeader(t *testing.T) {
	requireSafeUnless(t, rafthost.TwoAreAlwaysAQuorum, func(f *testCluster, lead *node) bool {
		voter, learner := f.nodes[1], f.nodes[2]
		demotion := lead.change(1, rafthost.Change{Kind: rafthost.AddLearner, Replica: replica(1, learner.at)})
		f.settle()
		f.tick()
		f.checkReply("the demotion", demotion, nil)
		f.isolate(voter.id)
		r := learner.readAsFollower()
		f.settle()
		waited := r.times == 0
		f.drop = nil
		f.tick()
		f.checkRead(r)
		return waited
	})
}

// The leader and one new voter are a majority of the new voters, but not of the outgoing ones.
func TestQuestionInAJointConfigurationConfirmsNoLeader(t *testing.T) {
	f := newTestCluster(t, 1)
	lead := f.elect(1)
	f.enterJoint(lead)
	outgoing := map[string]bool{"n2": true, "n3": true}
	f.drop = func(from, to string, _ raftwire.RaftMessage) bool { return outgoing[from] != outgoing[to] }
	f.settle()

	newVoter := f.nodes[3]
	r := newVoter.readAsFollower()
	f.settle()
	f.open("the read without the outgoing voters", r)

	f.drop = nil
	f.tick()
	f.checkRead(r)
}

func TestAnnouncementCommitsNoEntryOfAnEarlierLeader(t *testing.T) {
	requireSafeUnless(t, rafthost.AnnouncedAnyTerm, func(f *testCluster, old *node) bool {
		f.isolate(old.id)
		old.propose(1, "lost")
		next := f.another(1, old)
		f.drop = func(_, to string, m raftwire.RaftMessage) bool { return to == old.id && m.GetType() == pb.MsgApp }
		f.tick()
		old.stepper.Receive(next.id, raftwire.RaftMessage{Group: 1, Message: &pb.Message{
			Type: raftwire.MsgCommit.Enum(), From: new(replica(1, next.at)), To: new(replica(1, old.at)),
			Term: new(next.state[1].Term), Commit: new(next.gauges[1].Commit.Load()),
		}})
		f.settle()
		return len(old.machines[1].texts()) == 0
	})
}
