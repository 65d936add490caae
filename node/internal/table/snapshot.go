package table

import (
	"bytes"
	"errors"
	"fmt"

	"tidal/node/api"
	"tidal/node/internal/store"
)

// ErrNoReplica reports that the database has no replica of a table.
var ErrNoReplica = errors.New("the table has no replica here")

// Snapshot is a table's rows at one moment. It must be closed before the database.
type Snapshot struct {
	// Applied is the replica's record of its applied position at the same moment.
	Applied []byte

	id   api.TableID
	view *store.View
}

// OpenSnapshot returns a table's current rows. Later writes do not change them.
func OpenSnapshot(db Viewer, id api.TableID) (*Snapshot, error) {
	key := store.GroupKey(uint64(id), store.SubApplied)
	view, err := db.View(key, store.GroupEnd(uint64(id), SubRow))
	if err != nil {
		return nil, err
	}
	if !view.Seek(key) || !bytes.Equal(view.Key(), key) {
		if err := view.Close(); err != nil {
			return nil, fmt.Errorf("table %s: %w", id, err)
		}
		return nil, ErrNoReplica
	}
	return &Snapshot{Applied: bytes.Clone(view.Value()), id: id, view: view}, nil
}

// Rows yields the rows in key order. A value is valid until the next row.
func (s *Snapshot) Rows(yield func(api.Change, error) bool) {
	prefix := store.GroupKey(uint64(s.id), SubRow)
	for ok := s.view.Seek(prefix); ok; ok = s.view.Next() {
		key := string(s.view.Key()[len(prefix):])
		row, err := decodeRow(s.view.Value())
		if err != nil {
			yield(api.Change{}, fmt.Errorf("table %s: row %q: %w", s.id, key, err))
			return
		}
		if !yield(api.Change{Key: key, Value: row.Value}, nil) {
			return
		}
	}
	if err := s.view.Err(); err != nil {
		yield(api.Change{}, fmt.Errorf("table %s: %w", s.id, err))
	}
}

// Close releases the files and memory that the snapshot pins.
func (s *Snapshot) Close() error { return s.view.Close() }
