package rafthost_test

import (
	"testing"

	pb "go.etcd.io/raft/v3/raftpb"

	"tidal/node/internal/format/raftwire"
)

// Every message that promises durability comes with the number of a synced
// pass, by which peers detect a disk that has lost the promised data.
func TestVotesAndAcksCarryTheirPassNumber(t *testing.T) {
	f := newTestCluster(t, 1)
	lead := f.elect(1)
	promised := map[string]uint64{}
	f.sent = func(n *node, batch []byte) {
		f.check(raftwire.DecodeRaft(batch, func(m raftwire.RaftMessage) {
			if m.GetType() == pb.MsgAppResp && !m.GetReject() {
				promised[n.id] = raftwire.RaftPass(batch)
				if promised[n.id] > n.stepper.Synced() {
					t.Errorf("%s sends pass %d, and has synced %d", n.id, promised[n.id], n.stepper.Synced())
				}
			}
		}))
	}
	before := map[string]uint64{}
	for _, n := range f.nodes {
		before[n.id] = n.stepper.Synced()
	}
	r := lead.propose(1, "text")
	f.settle()
	f.checkReply("the proposal", r, nil)
	for _, n := range f.nodes[1:] {
		if got := promised[n.id]; got <= before[n.id] {
			t.Errorf("%s had synced pass %d, and promised with %d", n.id, before[n.id], got)
		}
	}
}

// TestEverySyncIsNumbered includes the batches that create replicas.
func TestEverySyncIsNumbered(t *testing.T) {
	f := newTestCluster(t, 1, 2)
	for _, n := range f.nodes {
		if stored, err := n.db.LastPass(); err != nil || n.stepper.Synced() != 2 || stored != 2 {
			t.Errorf("%s has made two replicas, is at pass %d, and its disk at %d, %v", n.id, n.stepper.Synced(), stored, err)
		}
	}
}
