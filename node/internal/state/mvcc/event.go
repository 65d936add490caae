package mvcc

import (
	"fmt"
	"time"

	"tidal/node/api"
	"tidal/node/internal/format/history"
	"tidal/node/internal/format/wire"
)

// eventFormat is the first byte of a stored event.
const eventFormat = 1

// event is the record of one change. It names all that the change made obsolete, so trimming reads nothing else.
type event struct {
	clock    time.Duration // in whole milliseconds
	replaced bool          // SubPast has a head at the event's cursor
	frees    uint64        // the value that only the replaced head uses; 0: none
	key      []byte
	head     []byte // the stored new head; empty for a delete
}

// appendEvent appends an event of a key. The fields key and head of e are not used: the caller appends the head.
func appendEvent(dst []byte, e *event, key string) []byte {
	dst = wire.AppendUvarint(append(dst, eventFormat), uint64(e.clock.Milliseconds()))
	return wire.AppendString(wire.AppendUvarint(wire.AppendBool(dst, e.replaced), e.frees), key)
}

// decodeEvent reads a pair of SubEvent. The event aliases value.
func decodeEvent(key, value []byte) (history.Cursor, event, error) {
	r := wire.NewReader(value)
	if f := r.Byte("format"); r.Err() == nil && f != eventFormat {
		return history.Cursor{}, event{}, fmt.Errorf("event of format %d: %w", f, wire.ErrNewer)
	}
	e := event{
		clock: time.Duration(r.Uvarint("clock")) * time.Millisecond, replaced: r.Bool("replaced"),
		frees: r.Uvarint("freed value"), key: r.Bytes("key", api.MaxHistoryKey),
	}
	if len(key) != prefixBytes+placeBytes {
		r.Fail("cursor", "its length is wrong")
	}
	e.head = r.Rest()
	if r.Err() != nil {
		return history.Cursor{}, event{}, fmt.Errorf("event: %w", r.Err())
	}
	return placeOf(key[prefixBytes:]), e, nil
}
