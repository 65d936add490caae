package raftwire

import (
	"encoding/binary"
	"fmt"
	"hash/crc32"

	pb "go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"tidal/node/internal/format/wire"
)

// A snapshot is sent in parts: a head, parts with key-value pairs, and an end. The first byte of a
// part is its kind. The numbers are on the wire: append only.
const (
	snapshotHead  byte = 1
	snapshotPairs byte = 2
	snapshotEnd   byte = 3
	snapshotOffer byte = 4 // before the head, from ResumableLevel on
)

// Formats of a snapshot's head.
const (
	snapshotCounted   byte = 1
	snapshotEstimated byte = 2 // from ResumableLevel on
)

// ResumableLevel is the feature level from which each connection of a snapshot begins with an
// offer, and the head has an estimated size.
const ResumableLevel = 2

// SnapshotPart is the size at which a part is cut, in bytes. One pair alone may
// make a larger one. Parts are small because requests wait while one is processed.
const SnapshotPart = 56 << 10

const maxConf = 64 << 10

// Snapshot is the head of a snapshot: the fields of its raft message, and its size.
type Snapshot struct {
	Group     uint64
	From, To  uint64 // replicas
	Term      uint64 // of the leader that sends it
	Index     uint64 // last entry that the snapshot includes
	IndexTerm uint64
	Conf      *pb.ConfState
	Pairs     uint64
	Bytes     uint64 // of all keys and values
	// Estimated means that Pairs is 0, and Bytes is the compressed size on the sender's disk.
	Estimated bool
}

// AppendSnapshotOffer appends the part that asks a receiver for its turn, or for its position
// in the interrupted transfer with the same id.
func AppendSnapshotOffer(dst []byte, transfer uint64) []byte {
	return binary.BigEndian.AppendUint64(append(dst, snapshotOffer), transfer)
}

// DecodeSnapshotOffer returns the id of the transfer, and whether the part is an offer.
func DecodeSnapshotOffer(b []byte) (transfer uint64, ok bool) {
	if len(b) != 9 || b[0] != snapshotOffer {
		return 0, false
	}
	return binary.BigEndian.Uint64(b[1:]), true
}

// Message returns the snapshot's MsgSnap.
func (s *Snapshot) Message() *pb.Message {
	index := s.Index
	term := s.IndexTerm
	from := s.From
	to := s.To
	of := s.Term
	return &pb.Message{
		Type: pb.MsgSnap.Enum(), From: &from, To: &to, Term: &of,
		Snapshot: &pb.Snapshot{Metadata: &pb.SnapshotMetadata{ConfState: s.Conf, Index: &index, Term: &term}},
	}
}

// AppendSnapshot appends the first part of a snapshot.
func AppendSnapshot(dst []byte, s *Snapshot) ([]byte, error) {
	conf, err := proto.MarshalOptions{Deterministic: true}.Marshal(s.Conf)
	if err != nil {
		return nil, fmt.Errorf("encode the configuration of a snapshot: %w", err)
	}
	format := snapshotCounted
	if s.Estimated {
		format = snapshotEstimated
	}
	dst = append(dst, snapshotHead, format)
	for _, v := range []uint64{s.Group, s.From, s.To, s.Term, s.Index, s.IndexTerm, s.Pairs, s.Bytes} {
		dst = wire.AppendUvarint(dst, v)
	}
	return wire.AppendBytes(dst, conf), nil
}

// DecodeSnapshot is the inverse of AppendSnapshot.
func DecodeSnapshot(b []byte) (Snapshot, error) {
	r := wire.NewReader(b)
	if k := r.Byte("kind of a part"); r.Err() == nil && k != snapshotHead {
		r.Fail("kind of a part", fmt.Sprintf("%d: a snapshot begins with %d", k, snapshotHead))
	}
	format := r.Byte("snapshot format")
	if format != snapshotCounted && format != snapshotEstimated {
		r.Fail("snapshot format", fmt.Sprintf("%d, this release reads up to %d", format, snapshotEstimated))
	}
	s := Snapshot{
		Estimated: format == snapshotEstimated,
		Group:     r.Uvarint("snapshot group"), From: r.Uvarint("snapshot from"), To: r.Uvarint("snapshot to"),
		Term: r.Uvarint("snapshot term"), Index: r.Uvarint("snapshot index"), IndexTerm: r.Uvarint("term of a snapshot's index"),
		Pairs: r.Uvarint("pairs of a snapshot"), Bytes: r.Uvarint("bytes of a snapshot"), Conf: &pb.ConfState{},
	}
	conf := r.Bytes("configuration of a snapshot", maxConf)
	if err := r.Done(); err != nil {
		return Snapshot{}, err
	}
	if err := proto.Unmarshal(conf, s.Conf); err != nil {
		return Snapshot{}, fmt.Errorf("%w: configuration of a snapshot: %w", wire.ErrMalformed, err)
	}
	if s.Index == 0 || s.IndexTerm == 0 || s.IndexTerm > s.Term {
		return Snapshot{}, fmt.Errorf("%w: a snapshot at entry %d of term %d from a leader of term %d", wire.ErrMalformed, s.Index, s.IndexTerm, s.Term)
	}
	return s, nil
}

// SnapshotSum is the checksum of a snapshot's key-value parts.
type SnapshotSum uint32

// Add updates the checksum with a part.
func (s *SnapshotSum) Add(part []byte) {
	*s = SnapshotSum(crc32.Update(uint32(*s), crc32.MakeTable(crc32.Castagnoli), part))
}

// AppendPairsHeader begins a part with pairs; AppendPair adds to it.
func AppendPairsHeader(dst []byte) []byte { return append(dst, snapshotPairs) }

// AppendPair appends a key and its value to a part.
func AppendPair(dst, key, value []byte) []byte {
	return wire.AppendBytes(wire.AppendBytes(dst, key), value)
}

// AppendSnapshotEnd appends the last part of a snapshot, which holds the checksum.
func AppendSnapshotEnd(dst []byte, sum SnapshotSum) []byte {
	return binary.BigEndian.AppendUint32(append(dst, snapshotEnd), uint32(sum))
}

// DecodePart decodes a part after the head, and calls pair for each key and value. The slices are
// valid only during the call. For the end part, it returns last = true and the checksum.
func DecodePart(b []byte, pair func(key, value []byte) error) (last bool, sum SnapshotSum, err error) {
	r := wire.NewReader(b)
	switch kind := r.Byte("kind of a part"); {
	case r.Err() != nil:
		return false, 0, r.Err()
	case kind == snapshotEnd && len(r.Rest()) == 4:
		return true, SnapshotSum(binary.BigEndian.Uint32(r.Rest())), nil
	case kind != snapshotPairs:
		return false, 0, fmt.Errorf("%w: a part of kind %d and %d bytes is not allowed in a snapshot", wire.ErrMalformed, kind, len(b))
	}
	for len(r.Rest()) > 0 {
		key := r.Bytes("key in a snapshot", wire.MaxStoredKey)
		value := r.Bytes("value in a snapshot", wire.MaxFrame)
		if err := r.Err(); err != nil {
			return false, 0, err
		}
		if err := pair(key, value); err != nil {
			return false, 0, err
		}
	}
	return false, 0, nil
}
