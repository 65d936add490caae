package raftwire

import (
	"encoding/binary"

	pb "go.etcd.io/raft/v3/raftpb"

	"tidal/node/internal/format/wire"
)

// Pseudo message types of group heartbeats, far above raft's own types.
const (
	leaderHeartbeat   = 0xF0 // from the leader of a group
	followerHeartbeat = 0xF1 // from a follower to its leader
)

// GroupHeartbeat holds the extra fields of a group heartbeat, which is one group's share of a node's
// heartbeat. The message is a MsgHeartbeat from the leader or a MsgHeartbeatResp from a follower,
// without a context.
type GroupHeartbeat struct {
	// Frontier is the leader's commit index once it has applied an entry of its own term, else 0. It
	// may exceed the message's Commit, which is capped for the receiver.
	Frontier uint64
	// Rest means that the sender's log ends at the message's Commit. From the leader, it lets the
	// group quiesce. From a follower, it confirms that the follower has quiesced.
	Rest bool
}

// AppendGroupHeartbeat appends a group heartbeat to a batch. It uses Type, From, To, Term and Commit of m.
func AppendGroupHeartbeat(b []byte, group uint64, m *pb.Message, w GroupHeartbeat) []byte {
	kind := byte(leaderHeartbeat)
	if m.GetType() == pb.MsgHeartbeatResp {
		kind = followerHeartbeat
	}
	b = wire.AppendBool(append(b, kind), w.Rest)
	b = binary.AppendUvarint(b, group)
	b = binary.AppendUvarint(b, m.GetTo())
	b = binary.AppendUvarint(b, m.GetFrom())
	b = binary.AppendUvarint(b, m.GetTerm())
	b = binary.AppendUvarint(b, m.GetCommit())
	return binary.AppendUvarint(b, w.Frontier)
}

// decodeWord decodes a group heartbeat after its type byte.
func decodeWord(r *wire.Reader, kind byte) RaftMessage {
	k := &struct {
		raftBlock
		word GroupHeartbeat
	}{}
	k.typ = pb.MsgHeartbeat
	if kind == followerHeartbeat {
		k.typ = pb.MsgHeartbeatResp
	}
	k.word.Rest = r.Bool("rest")
	group := r.Uvarint("raft group")
	k.to = r.Uvarint("receiver of a group heartbeat")
	k.from = r.Uvarint("sender of a group heartbeat")
	k.term = r.Uvarint("term of a group heartbeat")
	k.commit = r.Uvarint("commit of a group heartbeat")
	k.word.Frontier = r.Uvarint("frontier")
	k.m.Type = &k.typ
	k.m.To = &k.to
	k.m.From = &k.from
	k.m.Term = &k.term
	k.m.Commit = &k.commit
	return RaftMessage{Group: group, Message: &k.m, GroupHeartbeat: &k.word}
}

// raftPass is a pseudo message type, followed by a pass number.
const raftPass = 0xF2

// AppendPass appends the sender's last synced pass to a new batch. The votes and acknowledgements
// in the batch are durable as of that pass, so the receiver can later detect a rollback of the
// disk.
func AppendPass(b []byte, pass uint64) []byte { return binary.AppendUvarint(append(b, raftPass), pass) }

// RaftPass returns the pass number at the start of a batch, or 0.
func RaftPass(batch []byte) uint64 {
	if len(batch) < 2 || batch[0] != raftVersion || batch[1] != raftPass {
		return 0
	}
	r := wire.NewReader(batch[1:])
	return readPass(r)
}

// readPass is the inverse of AppendPass. It returns 0 for malformed input.
func readPass(r *wire.Reader) uint64 {
	r.Byte("mark of a pass")
	return r.Uvarint("pass of a raft batch")
}
