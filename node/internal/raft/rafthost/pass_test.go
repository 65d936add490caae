package rafthost_test

import (
	"testing"

	pb "go.etcd.io/raft/v3/raftpb"

	"tidal/node/internal/format/raftwire"
	"tidal/node/internal/raft/rafthost"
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

// A leader answers a follower's read before the sync of its pass. An acknowledgement of another group follows that
// sync, so it must not share the answer's batch, which names the sync before.
func TestAckAfterAReadAnswerCarriesTheNewPassNumber(t *testing.T) {
	f := newTestCluster(t, 1, 2)
	leader := f.elect(1)
	reader := f.nodes[1]
	witness := f.nodes[2]

	// The reader leads group 2. It is a learner of group 1, so the witness must confirm its read there.
	handover := leader.transfer(2, reader)
	demotion := leader.change(1, rafthost.Change{Kind: rafthost.AddLearner, Replica: replica(1, reader.at)})
	f.settle()
	f.tick()
	f.checkReply("the handover", handover, nil)
	f.checkReply("the demotion", demotion, nil)

	passAndDeliver := func(n *node) {
		n.pass()
		for _, sent := range n.out {
			f.deliver(n, sent)
		}
		n.out = nil
	}
	reader.readAsFollower()
	passAndDeliver(reader)
	passAndDeliver(leader)
	passAndDeliver(witness)
	reader.propose(2, "text")
	passAndDeliver(reader)

	passByMessage := map[pb.MessageType]uint64{}
	f.sent = func(_ *node, batch []byte) {
		f.check(raftwire.DecodeRaft(batch, func(m raftwire.RaftMessage) { passByMessage[m.GetType()] = raftwire.RaftPass(batch) }))
	}
	before := leader.stepper.Synced()
	leader.pass()

	if _, hasAnswered := passByMessage[raftwire.MsgReadAnswer]; !hasAnswered {
		t.Fatalf("the pass has answered no read, and has sent only %v", passByMessage)
	}
	if got := passByMessage[pb.MsgAppResp]; got != before+1 {
		t.Errorf("the acknowledgement carries pass %d, and its entry was synced in pass %d", got, before+1)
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
