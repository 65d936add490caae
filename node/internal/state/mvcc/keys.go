package mvcc

import (
	"bytes"
	"encoding/binary"
	"fmt"

	"tidal/node/api"
	"tidal/node/internal/disk/store"
	"tidal/node/internal/format/history"
	"tidal/node/internal/format/wire"
	"tidal/node/kit/defects"
)

// Keyspaces of a table inside its group's. Package table has the two after SubRow. The numbers are on disk: append only.
const (
	SubRow      = store.SubState     // key -> head
	SubPast     = store.SubPast      // escaped key, cursor -> the head that the change at this cursor replaced
	SubValue    = store.SubValue     // number -> value
	SubEvent    = store.SubState + 5 // cursor -> event
	SubLease    = store.SubState + 6 // id -> lease
	SubAttached = store.SubState + 7 // id, key -> nothing
	SubDue      = store.SubState + 8 // deadline, id -> TTL
)

const (
	prefixBytes = store.GroupPrefix + 1 // of a keyspace
	placeBytes  = 12
)

// keys builds the database keys of one table. All share one buffer, so a key is valid until the next one is built.
type keys struct {
	buf    []byte
	defect Defect
}

func newKeys(table api.TableID) keys {
	return keys{buf: append(make([]byte, 0, 128), store.GroupKey(uint64(table), 0)...)}
}

func (k *keys) start(sub byte) []byte {
	k.buf[store.GroupPrefix] = sub
	return k.buf[:prefixBytes]
}

// end returns the exclusive upper bound of a keyspace.
func (k *keys) end(sub byte) []byte { return k.start(sub + 1) }

func (k *keys) row(key string) []byte { return append(k.start(SubRow), key...) }

func (k *keys) value(number uint64) []byte {
	return binary.BigEndian.AppendUint64(k.start(SubValue), number)
}

func (k *keys) event(at history.Cursor) []byte { return appendPlace(k.start(SubEvent), at) }

func (k *keys) lease(id history.LeaseID) []byte {
	return binary.BigEndian.AppendUint64(k.start(SubLease), uint64(id))
}

func (k *keys) attached(id history.LeaseID, key string) []byte {
	return append(binary.BigEndian.AppendUint64(k.start(SubAttached), uint64(id)), key...)
}

func (k *keys) due(deadline int64, id history.LeaseID) []byte {
	return binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(k.start(SubDue), uint64(deadline)), uint64(id))
}

// In SubPast a cursor follows the key. Without escaping, the entries of "a" and "a\x00" would interleave.
const (
	escapedZero = "\x00\xff"
	keyEnd      = "\x00\x01"
)

// pastBound sorts before the past heads of this key and of all later keys, and after those of earlier keys.
func (k *keys) pastBound(key string) []byte {
	b := k.start(SubPast)
	for i := range len(key) {
		if key[i] == 0 && !defects.On(k.defect == PastNotEscaped) {
			b = append(b, escapedZero...)
		} else {
			b = append(b, key[i])
		}
	}
	return b
}

func (k *keys) past(key string, at history.Cursor) []byte {
	return appendPlace(append(k.pastBound(key), keyEnd...), at)
}

// splitPast splits a database key of SubPast into what all past heads of a row share, and the cursor.
func splitPast(key []byte) (shared []byte, at history.Cursor, err error) {
	n := len(key) - placeBytes
	if n < prefixBytes+len(keyEnd) {
		return nil, at, fmt.Errorf("%w: a past head has a key of %d bytes", wire.ErrMalformed, len(key))
	}
	return key[:n], placeOf(key[n:]), nil
}

// appendUnescaped appends the row's key, given the first result of splitPast.
func appendUnescaped(dst, shared []byte) []byte {
	rest := shared[prefixBytes : len(shared)-len(keyEnd)]
	for {
		before, after, found := bytes.Cut(rest, []byte(escapedZero))
		dst = append(dst, before...)
		if !found {
			return dst
		}
		dst = append(dst, 0)
		rest = after
	}
}

func appendPlace(dst []byte, at history.Cursor) []byte {
	return binary.BigEndian.AppendUint32(binary.BigEndian.AppendUint64(dst, uint64(at.Revision)), at.N)
}

func placeOf(b []byte) history.Cursor {
	return history.Cursor{Revision: int64(binary.BigEndian.Uint64(b)), N: binary.BigEndian.Uint32(b[8:])}
}

// after returns the first cursor after a revision. The state before that cursor is the state at the revision.
func after(revision int64) history.Cursor { return history.Cursor{Revision: revision + 1} }
