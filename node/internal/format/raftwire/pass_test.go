package raftwire_test

import (
	"testing"

	pb "go.etcd.io/raft/v3/raftpb"

	"tidal/node/internal/format/raftwire"
)

func TestPassNumberSurvivesRoundTrip(t *testing.T) {
	m := word(pb.MsgHeartbeat, 1, 2, 7, 300)
	b := raftwire.AppendPass(raftwire.NewRaftBatch(), 1<<40)
	b = raftwire.AppendGroupHeartbeat(b, 3, m, raftwire.GroupHeartbeat{Frontier: 301})
	if got := raftwire.RaftPass(b); got != 1<<40 {
		t.Errorf("the pass is %d", got)
	}
	n := 0
	if err := raftwire.DecodeRaft(b, func(got raftwire.RaftMessage) { n += int(got.Group) }); err != nil || n != 3 {
		t.Errorf("the message behind it: group %d, %v", n, err)
	}
	for _, none := range [][]byte{nil, raftwire.NewRaftBatch(), raftwire.AppendGroupHeartbeat(raftwire.NewRaftBatch(), 3, m, raftwire.GroupHeartbeat{}), b[:2], {2, 0xF2, 1}} {
		if got := raftwire.RaftPass(none); got != 0 {
			t.Errorf("%x has pass %d", none, got)
		}
	}
	if err := raftwire.DecodeRaft(b[:4], func(raftwire.RaftMessage) {}); err == nil {
		t.Error("a pass that is cut off was read")
	}
}
