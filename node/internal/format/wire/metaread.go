package wire

import "time"

// MetaRead is the metadata leader's reply to a linearizable read.
type MetaRead struct {
	Index uint64 // read index: covers all committed changes
	// Epoch is the epoch of the running roll, or 0. Silent is the time since the leader last heard
	// from the roll's holder.
	Epoch  uint64
	Silent time.Duration // in milliseconds on the wire
}

// AppendMetaRead appends the sent form of m.
func AppendMetaRead(dst []byte, m MetaRead) []byte {
	return AppendUvarint(AppendUvarint(AppendUvarint(dst, m.Index), m.Epoch), uint64(max(m.Silent, 0).Milliseconds()))
}

// DecodeMetaRead is the inverse of AppendMetaRead.
func DecodeMetaRead(b []byte) (MetaRead, error) {
	r := NewReader(b)
	m := MetaRead{Index: r.Uvarint("position"), Epoch: r.Uvarint("epoch"), Silent: r.millis("silence")}
	return m, r.Done()
}
