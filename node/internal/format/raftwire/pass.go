package raftwire

import (
	"encoding/binary"

	"tidal/node/internal/format/wire"
)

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
