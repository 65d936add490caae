package mvcc

import (
	"bytes"
	"errors"
	"fmt"
	"math"

	"tidal/node/api"
	"tidal/node/internal/disk/store"
	"tidal/node/internal/format/history"
)

// Viewer opens consistent views: of the database, of a batch laid over it, or of another view's moment.
type Viewer interface {
	View(lo, hi []byte) (*store.View, error)
}

// source is one state of the database: a batch or a view.
type source interface {
	Getter
	Viewer
}

// data reads the keyspaces of a table.
type data struct {
	keys

	src   source
	state State
	get   func(key []byte) ([]byte, error) // reads a head or a lease, or returns nil; if it is nil, src is read
}

// latest is a cursor after all changes.
func latest() history.Cursor { return history.Cursor{Revision: math.MaxInt64} }

// scan calls f for each pair of [lo, hi), until it returns an error. store.ErrStop is no error.
func scan(db Viewer, lo, hi []byte, f func(key, value []byte) error) error {
	v, err := db.View(lo, hi)
	if err != nil {
		return err
	}
	for ok := v.Seek(lo); ok; ok = v.Next() {
		if err = f(v.Key(), v.Value()); err != nil {
			break
		}
	}
	return closeAfter(v, err)
}

// closeAfter closes a view whose use ended with err.
func closeAfter(v *store.View, err error) error {
	if closed := v.Close(); closed != nil || errors.Is(err, store.ErrStop) {
		return closed
	}
	return err
}

// rowBounds returns the range of a span in SubRow.
func (k *keys) rowBounds(span history.Span) (lo, hi []byte) {
	lo = bytes.Clone(k.row(span.From))
	if span.To == "" {
		return lo, k.end(SubRow)
	}
	return lo, k.row(span.To)
}

func isEmpty(span history.Span) bool { return span.To != "" && span.To <= span.From }

// Rows calls f for each current row of a span, in a table with or without history, until f returns an error.
// store.ErrStop is no error. The value is valid during the call.
func Rows(db Viewer, table api.TableID, span history.Span, f func(history.Row) error) error {
	if isEmpty(span) {
		return nil
	}
	w := rowWalk{keys: newKeys(table)}
	var err error
	if w.heads, err = db.View(w.rowBounds(span)); err != nil {
		return err
	}
	for ok := w.heads.Seek(nil); ok; ok = err == nil && w.heads.Next() {
		var row history.Row
		if row, err = w.read(); err != nil {
			err = fmt.Errorf("table %s: row %q: %w", table, row.Key, err)
		} else {
			err = f(row)
		}
	}
	if w.values != nil {
		err = closeAfter(w.values, err)
	}
	return closeAfter(w.heads, err)
}

// rowWalk is the state of Rows.
type rowWalk struct {
	keys

	heads  *store.View
	values *store.View // of the same moment; nil until a value is stored apart
}

// read returns the row at which heads stands.
func (w *rowWalk) read() (history.Row, error) {
	h, err := DecodeHead(w.heads.Value())
	row := h.row(string(w.heads.Key()[prefixBytes:]))
	row.Value = h.inline
	if err != nil || !h.Apart() {
		return row, err
	}
	if w.values == nil {
		if w.values, err = w.heads.View(bytes.Clone(w.start(SubValue)), w.end(SubValue)); err != nil {
			return row, err
		}
	}
	row.Value, err = h.readValue(w.values, &w.keys)
	return row, err
}

// current returns the stored head of a row, or nil.
func (d *data) current(key string) ([]byte, error) { return d.readRecord(d.row(key)) }

func (d *data) readRecord(key []byte) ([]byte, error) {
	if d.get != nil {
		return d.get(key)
	}
	stored, _, err := d.src.Get(key)
	return stored, err
}

// writtenBefore reports whether a stored head was put before a cursor.
func writtenBefore(stored []byte, at history.Cursor) (bool, error) {
	h, err := DecodeHead(stored)
	return err == nil && h.cursor().Before(at), err
}

// headAt returns the stored head that a row had before a cursor, or nil.
func (d *data) headAt(key string, at history.Cursor) ([]byte, error) {
	stored, err := d.current(key)
	if err != nil || at.Revision > d.state.Revision {
		return stored, err
	}
	if stored != nil {
		if valid, failed := writtenBefore(stored, at); valid || failed != nil {
			return stored, failed
		}
	}
	stored = nil
	err = scan(d.src, bytes.Clone(d.past(key, at)), d.past(key, latest()), func(_, replaced []byte) error {
		valid, failed := writtenBefore(replaced, at)
		if failed != nil {
			return failed
		}
		if valid {
			stored = bytes.Clone(replaced)
		}
		return store.ErrStop
	})
	return stored, err
}

// each calls f with the key and the stored head of each row that a span had before a cursor, in key order, until f
// returns an error. store.ErrStop is no error. The slices are valid during the call.
func (d *data) each(span history.Span, at history.Cursor, f func(key, stored []byte) error) error {
	switch {
	case isEmpty(span):
		return nil
	case span.Single():
		stored, err := d.headAt(span.From, at)
		if err != nil || stored == nil {
			return err
		}
		if err = f([]byte(span.From), stored); errors.Is(err, store.ErrStop) {
			return nil
		}
		return err
	case at.Revision > d.state.Revision:
		lo, hi := d.rowBounds(span)
		return scan(d.src, lo, hi, func(key, stored []byte) error { return f(key[prefixBytes:], stored) })
	}
	return d.eachPast(span, at, f)
}

// valueOf returns a copy of a row's value.
func (d *data) valueOf(h *Head) ([]byte, error) {
	if h.Apart() {
		return h.readValue(d.src, &d.keys)
	}
	return bytes.Clone(h.inline), nil
}
