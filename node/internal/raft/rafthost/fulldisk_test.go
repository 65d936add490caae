package rafthost_test

import (
	"slices"
	"strings"
	"testing"

	"tidal/node/internal/raft/rafthost"
)

// fill makes the disks of some nodes full, and tells the others.
func (f *testCluster) fill(full ...*node) {
	for _, n := range f.nodes {
		peers := map[string]bool{}
		for _, other := range full {
			peers[other.id] = other != n
		}
		n.stepper.SetDiskFull(slices.Contains(full, n))
		n.stepper.SetFullPeers(peers)
	}
}

func TestDeleteCommitsOnFullDisks(t *testing.T) {
	f := newTestCluster(t, 1)
	leader := f.elect(1)
	for _, n := range f.nodes {
		n.stepper.SetDiskFull(true) // the leader has not heard of the others yet
	}
	f.checkReply("a delete", f.settledReply(leader.propose(1, "delete k")), nil)
	empty := &reply{}
	leader.stepper.Propose(1, [16]byte{}, nil, empty.done)
	f.checkReply("an entry without a command", f.settledReply(empty), nil)
	f.open("a put", f.settledReply(leader.propose(1, "put k")))
}

// TestPutInFlightEndsWhenDisksFill: it would block every later entry.
func TestPutInFlightEndsWhenDisksFill(t *testing.T) {
	f := newTestCluster(t, 1)
	leader := f.elect(1)
	put := leader.propose(1, "put k")
	f.fill(f.nodes[1:]...)
	f.checkReply("the put", f.settledReply(put), nil)
}

// One follower is down and the other is full, so a put waits in the log.
func TestStuckPutDoesNotBlockFreeingSpace(t *testing.T) {
	for name, wayOut := range map[string]func(leader *node) *reply{
		"delete": func(leader *node) *reply { return leader.propose(1, "delete k") },
		"configuration change": func(leader *node) *reply {
			r := &reply{}
			leader.stepper.ChangeConf(1, []rafthost.Change{{Kind: rafthost.AddLearner, Replica: 99}}, r.ended)
			return r
		},
	} {
		t.Run(name, func(t *testing.T) {
			f := newTestCluster(t, 1)
			leader := f.elect(1)
			f.isolate(f.nodes[1].id)
			f.fill(f.nodes[2])
			put := leader.propose(1, "put k")
			f.ticks()
			f.open("the put", put)
			r := wayOut(leader)
			f.ticks()
			f.checkReply("the "+name, r, nil)
		})
	}
}

// TestFullFollowerCatchesUpForADelete: it is the only full replica, and has missed rows. It takes them as far as its
// disk can spare the space.
func TestFullFollowerCatchesUpForADelete(t *testing.T) {
	f := newTestCluster(t, 1)
	leader, full := f.elect(1), f.nodes[2]
	f.fill(full)
	expect := func(when string, want ...string) {
		t.Helper()
		f.ticks()
		if got := full.machines[1].texts(); !slices.Equal(got, want) {
			t.Errorf("%s it has applied %q, want %q", when, got, want)
		}
	}
	full.spare = true
	leader.propose(1, "put k")
	expect("without a delete")
	full.spare = false
	leader.propose(1, "delete k")
	leader.propose(1, "put l")
	expect("without space to spare")
	full.spare = true
	expect("with space to spare", "put k", "delete k")
}

// behindTheLog returns a testCluster whose third node needs a snapshot, and has not been offered one.
func behindTheLog(t *testing.T) (f *testCluster, leader, behind *node) {
	t.Helper()
	f = (&testCluster{T: t, groups: []uint64{1}, logBytes: 1}).start()
	leader, behind = f.elect(1), f.nodes[2]
	f.isolate(behind.id)
	for range 40 {
		leader.propose(1, "x")
		f.tick()
	}
	f.drop = nil
	return f, leader, behind
}

func TestFullReplicaIsOfferedSnapshotAfterDelete(t *testing.T) {
	f, leader, full := behindTheLog(t)
	f.fill(full)
	leader.propose(1, "delete x")
	f.ticks()
	if len(leader.owed) != 1 {
		t.Errorf("%d snapshots are owed", len(leader.owed))
	}
}

func TestSnapshotWithoutRoomBacksOff(t *testing.T) {
	f, leader, _ := behindTheLog(t)
	var tries []int // in seconds
	for tick := range 600 {
		f.tick()
		for _, sh := range leader.owed {
			tries = append(tries, tick/10)
			leader.stepper.DelaySnapshots(sh)
			leader.stepper.ReportSnapshot(sh, false)
		}
		leader.owed = nil
	}
	if want := []int{0, 1, 3, 7, 15, 31, 47}; !slices.Equal(tries, want) {
		t.Errorf("snapshots were sent after %v s, want %v", tries, want)
	}
}

// It was away while the leader of an idle group announced the truncation.
func TestReturningFollowerTruncatesItsLog(t *testing.T) {
	f := newTestCluster(t, 1)
	f.markAllAlive()
	leader, away := f.elect(1), f.nodes[2]
	leader.propose(1, strings.Repeat("x", 1000))
	f.tick()
	f.isolate(away.id)
	f.ticks()
	f.ticks()
	f.drop = nil
	leader.stepper.PeerConnected(away.id)
	f.ticks()
	if away.stepper.LogBytes() > 0 {
		t.Errorf("its log has %d bytes", away.stepper.LogBytes())
	}
}
