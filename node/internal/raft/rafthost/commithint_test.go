package rafthost_test

import (
	"testing"

	"tidal/node/internal/format/raftwire"
	"tidal/node/internal/raft/rafthost"
)

// The leader exchanges the voter n3 for a learner, and dies. Only n3 has learned that the change
// is complete: it has the longest log and does not campaign, and the others still need its vote.
func TestGroupElectsAfterLeaderDiesDuringDemotion(t *testing.T) {
	f := newClusterWithDefect(t, rafthost.NoDefect, 1)
	lead := f.elect(1)
	f.awaitReply("a write before", lead.propose(1, "before"), nil)
	f.join(99)
	f.awaitReply("adding", lead.change(1, rafthost.Change{Kind: rafthost.AddLearner, Replica: 99}), nil)
	for range 3 {
		f.tick()
	}
	p, _ := lead.stepper.Progress(1)
	leaveJoint := p.Last + 2
	f.drop = func(_, to string, m raftwire.RaftMessage) bool { return to != "n3" && m.GetCommit() >= leaveJoint }
	lead.change(1, rafthost.Change{Kind: rafthost.AddVoter, Replica: 99}, rafthost.Change{Kind: rafthost.AddLearner, Replica: 13})
	f.settle()
	voter, _ := f.nodes[1].stepper.Progress(1)
	demoted, _ := f.nodes[2].stepper.Progress(1)
	if !voter.Conf.Joint || demoted.Conf.Joint || demoted.Last <= voter.Last {
		t.Fatalf("the scenario was not reached: n2 has %+v, n3 has %+v", voter, demoted)
	}
	f.drop = func(from, to string, _ raftwire.RaftMessage) bool { return from == lead.id || to == lead.id }
	for range 200 {
		f.tick()
	}
	if !f.nodes[1].state[1].Owns && !f.nodes[3].state[1].Owns {
		t.Error("two of three voters are up, and the group has no leader")
	}
}
