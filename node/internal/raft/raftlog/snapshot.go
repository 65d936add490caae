package raftlog

import (
	"encoding/binary"

	"go.etcd.io/raft/v3"
	pb "go.etcd.io/raft/v3/raftpb"

	"tidal/node/internal/disk/store"
)

// Snapshot implements raft.Storage. It returns only metadata. The content is read from the store when the transfer
// starts, and may be newer.
func (l *Log) Snapshot() (*pb.Snapshot, error) {
	a := l.applied
	if a.Index == 0 {
		return nil, raft.ErrSnapshotTemporarilyUnavailable
	}
	return &pb.Snapshot{Metadata: &pb.SnapshotMetadata{ConfState: a.Conf, Index: &a.Index, Term: &a.Term}}, nil
}

// ReadApplied decodes the value of store.SubApplied.
func ReadApplied(v []byte) (Applied, error) { return decodeApplied(v) }

// Record is a key with its value.
type Record struct{ Key, Value []byte }

// Records returns the raft records of a replica restored from a snapshot, in key order: hard state h, an empty log that
// starts after a, applied state a, and the replica id. They are ingested with the state machine's data.
func Records(group, replica uint64, a Applied, h HardState) ([]Record, error) {
	applied, err := encodeApplied(a)
	if err != nil {
		return nil, err
	}
	return []Record{
		{store.GroupKey(group, store.SubHard), encodeHard(h)},
		{store.GroupKey(group, store.SubStart), encodeStart(a.Index, a.Term)},
		{store.GroupKey(group, store.SubApplied), applied},
		{store.GroupKey(group, store.SubReplica), binary.AppendUvarint(nil, replica)},
	}, nil
}

// Restore resets the in-memory state after the Records for a and h have replaced the stored log.
func (l *Log) Restore(a Applied, h HardState) {
	l.evict(len(l.tail))
	l.hard = h
	l.written = h
	l.applied = a
	l.partial = false
	l.startIndex = a.Index
	l.startTerm = a.Term
	l.last = a.Index
	l.sizes.reset(a.Index)
}
