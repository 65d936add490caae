package rafthost_test

import (
	"slices"
	"testing"
	"time"
)

// commitLargeOnSlowDisk commits an entry of group 1 that writes 3 MiB, and then finds the leader's database behind.
func (f *testCluster) commitLargeOnSlowDisk(lead *node) *reply {
	f.Helper()
	f.now += time.Minute // the wait counts from the commit, not from the start
	lead.machines[1].written = make([]byte, 40)
	large := lead.propose(1, "costly")
	f.commit(lead)
	lead.stepper.Slow(true)
	return large
}

// endDeferral does what the host does when its timer for deferred work fires.
func (f *testCluster) endDeferral(n *node) {
	f.Helper()
	n.stepper.RunDeferred()
	f.settle()
}

func TestLargeBatchWaitsForTheDatabaseAndDelaysNoOtherGroup(t *testing.T) {
	f := newTestCluster(t, 1, 2)
	lead := f.elect(1)
	large := f.commitLargeOnSlowDisk(lead)
	f.settle() // fails if the waiting group keeps the loop busy
	visited := lead.machines[1].visited
	if visited > 20_000 {
		t.Errorf("the batch has grown to %d rows, and 1 MiB has 17,000", visited)
	}

	small := lead.propose(2, "small")
	onlyReads := lead.propose(2, "costly")
	f.endDeferral(lead)
	f.checkReply("the other group's small write", small, nil)
	f.checkReply("the other group's write that reads many rows", onlyReads, nil)
	f.open("the large write", large)
	if lead.machines[1].visited != visited || lead.gauges[1].Waiting.Load() == 0 {
		t.Errorf("the batch went from %d to %d rows, and waits since %d", visited, lead.machines[1].visited, lead.gauges[1].Waiting.Load())
	}

	lead.stepper.Slow(false)
	f.endDeferral(lead)
	f.checkReply("the large write", large, nil)
	if got := lead.texts(1); !slices.Equal(got, []string{"costly"}) {
		t.Errorf("the database shows %q", got)
	}
}

func TestLeadersLargeBatchWaitsForFourSecondsAtMost(t *testing.T) {
	f := newTestCluster(t, 1)
	lead := f.elect(1)
	large := f.commitLargeOnSlowDisk(lead)
	f.settle()
	f.now += 3900 * time.Millisecond
	f.endDeferral(lead)
	f.open("the large write", large)
	f.now += 100 * time.Millisecond
	f.endDeferral(lead)
	f.checkReply("the large write", large, nil)
}

func TestFollowersLargeBatchWaitsUntilTheFollowerLeads(t *testing.T) {
	f := newTestCluster(t, 1)
	lead, follower := f.elect(1), f.nodes[1]
	follower.machines[1].written = make([]byte, 40)
	f.halfApply(lead, follower)
	follower.stepper.Slow(true)
	f.now += time.Minute
	f.endDeferral(follower)
	if got := follower.texts(1); len(got) != 0 {
		t.Fatalf("after a minute the follower's database shows %q", got)
	}
	lead.stepper.Transfer(1, replica(1, follower.at), f.check)
	f.settle()
	if got := follower.texts(1); !follower.state[1].Owns || !slices.Equal(got, []string{"costly"}) {
		t.Errorf("after the hand-over its state is %+v, and its database shows %q", follower.state[1], got)
	}
}

func TestLargeBatchOfVitalGroupDoesNotWait(t *testing.T) {
	f := (&testCluster{T: t, groups: []uint64{1}, vital: true}).start()
	large := f.commitLargeOnSlowDisk(f.elect(1))
	f.settle()
	f.checkReply("the large write", large, nil)
}

// emptyRun is a store.Run without pairs.
type emptyRun struct{}

func (emptyRun) Next() (key, value []byte) { return nil, nil }

func (emptyRun) Close() error { return nil }

// The batch of a bulk delete is small, but its ingest starts another memtable.
func TestBatchWithARunWaitsForTheDatabase(t *testing.T) {
	f := newTestCluster(t, 1)
	lead := f.elect(1)
	lead.machines[1].run = emptyRun{}
	bulk := lead.propose(1, "bulk")
	f.commit(lead)
	lead.stepper.Slow(true)
	f.settle()
	f.open("the bulk write", bulk)
	lead.stepper.Slow(false)
	f.endDeferral(lead)
	f.checkReply("the bulk write", bulk, nil)
}

func TestFollowersLargeBatchContinuesWithoutAMessage(t *testing.T) {
	f := newTestCluster(t, 1)
	lead, follower := f.elect(1), f.nodes[1]
	follower.machines[1].written = make([]byte, 40)
	f.halfApply(lead, follower)
	follower.stepper.Slow(true)
	f.settle()
	if got := follower.texts(1); len(got) != 0 {
		t.Fatalf("while it is behind, the follower's database shows %q", got)
	}
	follower.stepper.Slow(false)
	f.endDeferral(follower)
	if got := follower.texts(1); !slices.Equal(got, []string{"costly"}) {
		t.Errorf("after it has caught up, the follower's database shows %q", got)
	}
}

// Beyond 64 MiB only the largest suspended batch grows.
func TestLargestBatchThatWaitsDoesNotProlongTheWaitOfALeader(t *testing.T) {
	f := newTestCluster(t, 1, 2)
	first, slow := f.elect(1), f.nodes[1]
	first.stepper.Transfer(2, replica(2, slow.at), f.check)
	f.settle()
	slow.machines[1].written = make([]byte, 2<<10)
	f.halfApply(first, slow)
	for slow.machines[1].visited < 32<<10 {
		slow.pass()
	}
	slow.stepper.Slow(true)
	slow.machines[2].written = make([]byte, 40)
	large := slow.propose(2, "costly")
	f.settle()
	f.open("the leader's large write", large)
	f.now += 4 * time.Second
	for range 100 {
		slow.stepper.RunDeferred() // on a busy node each pass outlasts the deferral
		slow.pass()
	}
	f.checkReply("the leader's large write", large, nil)
}
