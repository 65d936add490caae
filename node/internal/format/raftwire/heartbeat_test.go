package raftwire_test

import (
	"errors"
	"math"
	"testing"

	pb "go.etcd.io/raft/v3/raftpb"

	"tidal/node/internal/format/raftwire"
	"tidal/node/internal/format/wire"
)

func word(t pb.MessageType, from, to, term, commit uint64) *pb.Message {
	return &pb.Message{Type: t.Enum(), From: &from, To: &to, Term: &term, Commit: &commit}
}

// Group heartbeats share a batch with raft messages, and a truncated one is refused.
func TestGroupHeartbeatsShareBatchWithRaftMessages(t *testing.T) {
	type sample struct {
		m *pb.Message
		w raftwire.GroupHeartbeat
	}
	samples := []sample{
		{word(pb.MsgHeartbeat, 1, 2, 7, 300), raftwire.GroupHeartbeat{Frontier: 301}},
		{word(pb.MsgHeartbeat, 1, 2, 7, 300), raftwire.GroupHeartbeat{Frontier: 300, Rest: true}},
		{word(pb.MsgHeartbeat, math.MaxUint64, 1<<50, math.MaxUint64, math.MaxUint64), raftwire.GroupHeartbeat{Frontier: math.MaxUint64}},
		{word(pb.MsgHeartbeatResp, 2, 1, 7, 0), raftwire.GroupHeartbeat{}},
		{word(pb.MsgHeartbeatResp, 2, 1, 7, 300), raftwire.GroupHeartbeat{Rest: true}},
	}
	batch := raftwire.NewRaftBatch()
	for i, s := range samples {
		one := raftwire.AppendGroupHeartbeat(raftwire.NewRaftBatch(), uint64(i), s.m, s.w)
		for cut := range one {
			if got, err := decodeRaft(one[:cut]); (cut != 1 && !errors.Is(err, wire.ErrMalformed)) || len(got) != 0 {
				t.Errorf("group heartbeat %d cut after %d of %d bytes: %d messages, %v", i, cut, len(one), len(got), err)
			}
		}
		batch = raftwire.AppendGroupHeartbeat(batch, uint64(i), s.m, s.w)
		batch = raftwire.AppendRaft(batch, 99, raftSamples()[0])
	}
	got, err := decodeRaft(batch)
	if err != nil || len(got) != 2*len(samples) {
		t.Fatalf("%d messages, %v", len(got), err)
	}
	for i, s := range samples {
		m, own := got[2*i], got[2*i+1]
		if m.Group != uint64(i) || !equal(m.Message, s.m) || m.GroupHeartbeat == nil || *m.GroupHeartbeat != s.w {
			t.Errorf("%v %+v came back as %v %+v", s.m, s.w, m.Message, m.GroupHeartbeat)
		}
		if own.GroupHeartbeat != nil || !equal(own.Message, raftSamples()[0]) {
			t.Errorf("raft's own message after group heartbeat %d came back as %v %+v", i, own.Message, own.GroupHeartbeat)
		}
	}
}

// The pseudo types must not collide with raft's message types.
func TestPseudoTypesDoNotCollideWithRaftTypes(t *testing.T) {
	for kind := range pb.MessageType_name {
		if kind >= 0xF0 {
			t.Errorf("raft has a message of type %d, which is one of our pseudo types", kind)
		}
	}
}
