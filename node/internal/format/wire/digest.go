package wire

import "tidal/node/api"

const digestFormat = 1

// DigestKind is the operation of a DigestCall. The numbers are sent: append only.
type DigestKind byte

// The kinds.
const (
	DigestAsk        DigestKind = 1 // return the replica's hash at the next mark in the table's log
	DigestMark       DigestKind = 2 // make the owner append a mark to the log
	DigestQuarantine DigestKind = 3 // quarantine a replica that differs from the majority
)

// DigestCall asks a node about its replica of a table.
type DigestCall struct {
	Kind    DigestKind
	Table   api.TableID
	Replica uint64 // raft id of the replica to quarantine
	Idle    bool   // background check: no client waits for the hash
}

// AppendDigestCall appends c.
func AppendDigestCall(dst []byte, c DigestCall) []byte {
	dst = AppendUvarint(append(dst, digestFormat, byte(c.Kind)), uint64(c.Table))
	return AppendBool(AppendUvarint(dst, c.Replica), c.Idle)
}

// DecodeDigestCall is the inverse of AppendDigestCall.
func DecodeDigestCall(b []byte) (DigestCall, error) {
	r := NewReader(b)
	r.format("digest format", digestFormat)
	c := DigestCall{
		Kind: DigestKind(r.Byte("kind")), Table: api.TableID(r.Uvarint("table")),
		Replica: r.Uvarint("replica"), Idle: r.Bool("idle"),
	}
	if r.Err() == nil && (c.Kind < DigestAsk || c.Kind > DigestQuarantine) {
		r.Fail("kind", "unknown to this release")
	}
	return c, r.Done()
}

// Digest is the hash of a replica at a mark. It is zero except in replies to DigestAsk.
type Digest struct {
	Index uint64
	Hash  [32]byte
}

// AppendDigest appends d.
func AppendDigest(dst []byte, d Digest) []byte {
	return append(AppendUvarint(append(dst, digestFormat), d.Index), d.Hash[:]...)
}

// DecodeDigest is the inverse of AppendDigest.
func DecodeDigest(b []byte) (Digest, error) {
	r := NewReader(b)
	r.format("digest format", digestFormat)
	d := Digest{Index: r.Uvarint("index")}
	copy(d.Hash[:], r.take("hash", len(d.Hash)))
	return d, r.Done()
}
