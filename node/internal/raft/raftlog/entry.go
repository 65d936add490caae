package raftlog

import (
	"encoding/binary"
	"slices"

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
		buf = raftwire.AppendEntry(buf[:0], e)
		b.Set(key, buf)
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
