package table

import (
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"hash"

	"tidal/node/api"
	"tidal/node/internal/disk/store"
	"tidal/node/internal/format/history"
	"tidal/node/internal/state/mvcc"
)

// Row is a row of a table.
type Row struct {
	Version uint64 // index of the entry that wrote it, or its revision in a history table
	Value   []byte
}

// Get returns a row and whether it exists. The caller owns the value. An error means that the
// database failed or the row is corrupt.
func Get(db Reader, table api.TableID, key string) (Row, bool, error) {
	for failed := int64(-1); ; {
		v, found, err := db.Get(rowKey(table, key))
		if err != nil || !found {
			return Row{}, false, err
		}
		head, err := mvcc.DecodeHead(v)
		row := Row{Version: uint64(head.Modified)}
		if err == nil {
			row.Value, err = head.Value(db, table)
		}
		switch {
		case err == nil:
			return row, true, nil
		case errors.Is(err, mvcc.ErrNoValue) && head.Modified != failed:
			failed = head.Modified // a snapshot may have replaced the row between the two reads
		default:
			return Row{}, false, fmt.Errorf("table %s: row %q: %w", table, key, err)
		}
	}
}

// Count returns how many rows a table has. It reads them all.
func Count(db Scanner, table api.TableID) (int, error) {
	n := 0
	lo := store.GroupKey(uint64(table), SubRow)
	hi := store.GroupEnd(uint64(table), SubRow)
	err := db.Scan(lo, hi, func(_, _ []byte) error {
		n++
		return nil
	})
	return n, err
}

// Hash returns a SHA-256 of a table's whole state: rows, dedup records, clock, and any history and leases. Replicas
// that applied the same entries have the same hash.
func Hash(db Scanner, table api.TableID) ([32]byte, error) {
	h := sha256.New()
	lo, hi := stateRange(table)
	err := db.Scan(lo, hi, func(k, v []byte) error {
		hashPart(h, k)
		hashPart(h, v)
		return nil
	})
	return [32]byte(h.Sum(nil)), err
}

// View opens a consistent view of the state that Hash covers.
func View(db *store.DB, table api.TableID) (*store.View, error) {
	return db.View(stateRange(table))
}

// HashView is Hash for the result of View. It calls pace with the size of each pair, and stops if
// pace returns an error.
func HashView(v *store.View, pace func(bytes int) error) ([32]byte, error) {
	h := sha256.New()
	for ok := v.Seek(nil); ok; ok = v.Next() {
		hashPart(h, v.Key())
		hashPart(h, v.Value())
		if err := pace(len(v.Key()) + len(v.Value())); err != nil {
			return [32]byte{}, err
		}
	}
	return [32]byte(h.Sum(nil)), v.Err()
}

// hashPart hashes b with a length prefix, so that the boundaries of parts are unambiguous.
func hashPart(h hash.Hash, b []byte) {
	h.Write(binary.BigEndian.AppendUint64(nil, uint64(len(b))))
	h.Write(b)
}

func rowKey(table api.TableID, key string) []byte {
	return append(store.GroupKey(uint64(table), SubRow), key...)
}

// pageChunk is the allocation unit for the values of a page.
const pageChunk = 64 << 10

// Page returns the first rows of a range from a consistent view. It stops at the range's limit, or
// once keys and values reach api.PageBytes. more reports that further rows follow. The caller owns
// the values.
func Page(db mvcc.Viewer, table api.TableID, in api.Range) (rows []api.Row, more bool, err error) {
	p := page{table: table}
	err = mvcc.Rows(db, table, history.Span{From: in.From, To: in.To}, func(row history.Row) error {
		if len(p.rows) >= in.Limit || p.size >= api.PageBytes {
			more = true
			return store.ErrStop
		}
		p.add(&row)
		return nil
	})
	return p.rows, more, err
}

// page collects the rows of a scan.
type page struct {
	table api.TableID
	rows  []api.Row
	size  int // bytes of keys and values
	chunk []byte
}

func (p *page) add(row *history.Row) {
	if len(row.Value) > cap(p.chunk)-len(p.chunk) {
		p.chunk = make([]byte, 0, max(pageChunk, len(row.Value)))
	}
	at := len(p.chunk)
	p.chunk = append(p.chunk, row.Value...)
	p.rows = append(p.rows, api.Row{
		Key: row.Key, Value: p.chunk[at:len(p.chunk):len(p.chunk)],
		Version: api.Version{Table: p.table, Index: uint64(row.Modified)},
	})
	p.size += len(row.Key) + len(row.Value)
}
