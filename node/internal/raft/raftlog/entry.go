package raftlog

import (
	"encoding/binary"
	"slices"

	"go.etcd.io/raft/v3"
	pb "go.etcd.io/raft/v3/raftpb"

	"tidal/node/internal/disk/store"
	"tidal/node/internal/format/raftwire"
)

// sideloaded is a flag in the first byte of a stored entry, its type: the entry holds a reference instead of its data.
const sideloaded = 0x80

func isSideloaded(value []byte) bool { return len(value) > 0 && value[0]&sideloaded != 0 }

// writeEntry adds an entry to b. buf is scratch space, which is returned for the next call.
func (l *Log) writeEntry(b *store.Batch, e *pb.Entry, buf []byte) []byte {
	key := store.EntryKey(l.group, e.GetIndex())
	buf = raftwire.AppendEntry(buf[:0], &pb.Entry{Type: e.Type, Term: e.Term})
	l.sizes.add(e.GetIndex(), entrySize(len(buf)+len(e.GetData())))

	buf[0] |= sideloaded
	if !b.Sideload(key, buf, e.GetData()) {
		buf[0] &^= sideloaded
		b.SetJoined(key, buf, e.GetData())
	}
	return buf
}

// ReadEntry decodes a stored entry, and reads its data if that is sideloaded. The result does not alias the arguments.
func ReadEntry(db *store.DB, key, value []byte) (*pb.Entry, error) {
	e, err := raftwire.DecodeEntry(entryIndex(key), slices.Clone(value))
	if err != nil || !isSideloaded(value) {
		return e, err
	}
	e.Type = (e.GetType() &^ sideloaded).Enum()
	e.Data, err = db.Sideloaded(key, value)
	return e, err
}

func entryIndex(key []byte) uint64 { return binary.BigEndian.Uint64(key[len(key)-8:]) }

// storedSize returns the size of a stored entry, with its sideloaded data.
func (l *Log) storedSize(value []byte) (int, error) {
	if !isSideloaded(value) {
		return len(value), nil
	}
	return l.db.SideloadedSize(value)
}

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
