package mvcc

import (
	"errors"
	"fmt"

	"tidal/node/api"
	"tidal/node/internal/format/history"
	"tidal/node/internal/format/wire"
)

// The first byte of a stored head.
const (
	plainFormat = 1 // a row of a table without history; the switch to history does not rewrite it
	headFormat  = 2
)

// maxInline is the longest value that is stored in its head. A longer one is stored apart, once, so that counts do not
// read it and updates do not copy it.
const maxInline = 256

// ErrNoValue reports that the database lacks the value of a head. If the head was not read from the same view, the
// row has been replaced in between.
var ErrNoValue = errors.New("the value of a row is missing")

// Head is a row without its key, and without its value if that is stored apart.
type Head struct {
	Modified int64 // the row's version
	Size     int   // of the value

	n       uint32 // with Modified, the cursor of the put
	created int64
	writes  int64
	lease   history.LeaseID
	inline  []byte // the value, unless it is stored apart
	number  uint64 // of the value in SubValue; 0: it is inline
}

// DecodeHead reads the stored form of a row of any table. The head aliases b.
func DecodeHead(b []byte) (Head, error) {
	r := wire.NewReader(b)
	format := r.Byte("format")
	h := Head{Modified: int64(r.Uvarint("version")), writes: 1}
	h.created = h.Modified
	switch {
	case format == headFormat:
		h.n = uint32(r.Uvarint("change"))
		h.created = h.Modified - int64(r.Uvarint("age"))
		h.writes = int64(r.Uvarint("writes"))
		h.lease = history.LeaseID(r.Uvarint("lease"))
		h.number = r.Uvarint("value")
	case format != plainFormat && len(b) > 0:
		return Head{}, fmt.Errorf("format %d: %w", format, wire.ErrNewer)
	}
	if h.number != 0 {
		h.Size = int(min(r.Uvarint("size"), api.MaxHistoryValue))
		return h, r.Done()
	}
	h.inline = r.Rest()
	h.Size = len(h.inline)
	return h, r.Err()
}

// AppendPlain appends the stored form of a row of a table without history.
func AppendPlain(dst []byte, version uint64, value []byte) []byte {
	return append(wire.AppendUvarint(append(dst, plainFormat), version), value...)
}

func appendHead(dst []byte, h *Head) []byte {
	dst = append(dst, headFormat)
	for _, v := range [...]uint64{uint64(h.Modified), uint64(h.n), uint64(h.Modified - h.created), uint64(h.writes), uint64(h.lease), h.number} {
		dst = wire.AppendUvarint(dst, v)
	}
	if h.number != 0 {
		return wire.AppendUvarint(dst, uint64(h.Size))
	}
	return append(dst, h.inline...)
}

// Apart reports whether the value is stored apart from the head.
func (h *Head) Apart() bool { return h.number != 0 }

// Getter reads single keys of the database.
type Getter interface {
	Get(key []byte) (value []byte, found bool, err error)
}

// Value returns the row's value, which aliases the head unless it is stored apart.
func (h *Head) Value(db Getter, table api.TableID) ([]byte, error) {
	if !h.Apart() {
		return h.inline, nil
	}
	k := newKeys(table)
	return h.readValue(db, &k)
}

func (h *Head) readValue(db Getter, k *keys) ([]byte, error) {
	v, found, err := db.Get(k.value(h.number))
	if err == nil && !found {
		err = fmt.Errorf("%w: value %d of revision %d", ErrNoValue, h.number, h.Modified)
	}
	return v, err
}

func (h *Head) cursor() history.Cursor { return history.Cursor{Revision: h.Modified, N: h.n} }

// row returns the row without its value.
func (h *Head) row(key string) history.Row {
	return history.Row{Key: key, Created: h.created, Modified: h.Modified, Writes: h.writes, Lease: h.lease}
}
