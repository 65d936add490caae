package rafthost_test

import (
	"fmt"
	"strings"
	"testing"

	"tidal/node/internal/format/raftwire"
	"tidal/node/internal/raft/rafthost"
	"tidal/node/internal/raft/raftlog"
)

// checkGauge checks Whole and Current of the replica of group 1.
func (n *node) checkGauge(when string, whole, current bool) {
	n.f.Helper()
	if g := n.gauges[1]; g.Whole.Load() != whole || g.Current.Load() != current {
		n.f.Errorf("%s %s is whole: %t, knows how far its group is: %t; want %t, %t", when, n.id, g.Whole.Load(), g.Current.Load(), whole, current)
	}
}

// lag returns the known lag of the replica of group 1.
func (n *node) lag() uint64 {
	g := n.gauges[1]
	return max(g.Commit.Load(), g.Frontier.Load()) - g.Applied.Load()
}

// The frontier reaches a replica that needs a snapshot, and one that
// refuses entries.
func TestFrontierReachesReplicaThatLacksEntries(t *testing.T) {
	f := newTestCluster(t, 1)
	f.logBytes = 64 << 10
	for _, n := range f.nodes {
		n.crash() // restart with the new limit
	}
	lead, follower, want := f.behind(1)
	for len(lead.owed) == 0 {
		f.tick()
	}
	f.checkReply("a write while the snapshot is owed", f.settledReply(lead.propose(1, "more")), nil)
	f.tick()
	f.tick()
	follower.checkGauge("before the snapshot", true, true)
	if got := follower.lag(); got != uint64(len(want)) {
		t.Errorf("it lacks %d entries, and knows of %d", len(want), got)
	}
	_, r := f.carry(lead)
	f.checkReply("the install", r, nil)
	f.tick()
	follower.checkGauge("after the snapshot", true, true)
	if got := follower.lag(); got != 0 {
		t.Errorf("it lacks nothing, and knows of %d entries", got)
	}
	follower.stepper.SetDiskFull(true)
	for i := range 5 {
		lead.propose(1, fmt.Sprint("for a full disk ", i))
		f.settle()
	}
	for range 5 {
		f.tick()
	}
	if got := follower.lag(); got != 5 {
		t.Errorf("with a full disk it lacks 5 entries, and knows of %d", got)
	}
}

func TestLagIsUnknownUntilLeaderAnnouncesFrontier(t *testing.T) {
	f := newTestCluster(t, 1)
	for _, n := range f.nodes {
		n.checkGauge("before there is a leader", false, false)
	}
	lead, follower := f.elect(1), f.nodes[2]
	lead.checkGauge("as the owner", true, true)
	f.tick()
	f.tick()
	follower.checkGauge("when it has all", true, true)
	f.isolate(follower.id)
	w := lead.propose(1, "x")
	f.settle()
	f.checkReply("a write", w, nil)
	for range 30 { // until it campaigns
		f.tick()
	}
	follower.checkGauge("cut off", true, false)
	b := follower.db.NewBatch() // the next that is synced
	b.Set([]byte{0x01, 0x7f}, nil)
	f.check(b.Commit(true))
	follower.crash()
	follower.checkGauge("after a restart", true, false)
	for range 30 { // until the leader finds out that it has no quorum
		f.isolate(lead.id)
		f.tick()
	}
	lead.checkGauge("deposed", true, false)
}

// A new replica is whole once it has applied its first frontier, even across a restart, or has
// installed a snapshot.
func TestNewReplicaIsWholeAfterFirstFrontierOrSnapshot(t *testing.T) {
	f := newTestCluster(t, 1)
	lead := f.elect(1)
	for i := range 40 {
		f.awaitReply("a write", lead.propose(1, fmt.Sprintf("%02d%s", i, strings.Repeat("x", 16<<10))), nil)
	}
	d := f.join(99)
	d.checkGauge("at first", false, false)
	f.awaitReply("adding a learner", lead.change(1, rafthost.Change{Kind: rafthost.AddLearner, Replica: 99}), nil)
	for range 3 {
		f.tick()
	}
	d.checkGauge("filled", true, true)
	d.checkStoredWhole(true)

	part := f.join(98)
	some := 0
	f.drop = func(_, to string, m raftwire.RaftMessage) bool {
		if to != part.id || len(m.GetEntries()) == 0 {
			return false
		}
		some++
		return some > 2
	}
	f.awaitReply("adding another", lead.change(1, rafthost.Change{Kind: rafthost.AddLearner, Replica: 98}), nil)
	for range 3 {
		f.tick()
	}
	if at := part.gauges[1].Applied.Load(); at < 5 || at > 40 {
		t.Fatalf("it has %d entries of 43: that is no part", at)
	}
	part.checkGauge("with a part", false, true)
	part.checkStoredWhole(false)
}

// checkStoredWhole checks the stored whole flag of the replica of group 1.
func (n *node) checkStoredWhole(whole bool) {
	n.f.Helper()
	l, err := raftlog.Open(n.db, 1, raftlog.NewCache(0))
	n.f.check(err)
	if l.Whole() != whole {
		n.f.Errorf("after a restart %s is whole: %t, want %t", n.id, l.Whole(), whole)
	}
}
