package table

import (
	"errors"
	"fmt"

	"tidal/node/api"
	"tidal/node/internal/disk/store"
	"tidal/node/internal/format/history"
	"tidal/node/internal/state/mvcc"
)

// ErrNoReplica reports that the database has no replica of a table.
var ErrNoReplica = errors.New("the table has no replica here")

// Snapshot is a table's rows at one moment. It must be closed before the database.
type Snapshot struct {
	// Applied is the replica's record of its applied position at the same moment.
	Applied []byte
	// History is the state of a history table, and nil for another table.
	History *mvcc.State

	id   api.TableID
	view *store.View
}

// OpenSnapshot returns a table's current rows. Later writes do not change them.
func OpenSnapshot(db mvcc.Viewer, id api.TableID) (*Snapshot, error) {
	key := store.GroupKey(uint64(id), store.SubApplied)
	view, err := db.View(key, store.GroupKey(uint64(id), store.SubBeyond))
	if err != nil {
		return nil, err
	}
	applied, found, err := view.Get(key)
	if err == nil && !found {
		if err = view.Close(); err != nil {
			return nil, fmt.Errorf("table %s: %w", id, err)
		}
		return nil, ErrNoReplica
	}
	var record clockRecord
	if err == nil {
		record, err = readClock(view, id)
	}
	if err != nil {
		return nil, errors.Join(fmt.Errorf("table %s: %w", id, err), view.Close())
	}
	return &Snapshot{Applied: applied, History: record.history, id: id, view: view}, nil
}

// Rows yields the keys and values in key order. A value is valid until the next row.
func (s *Snapshot) Rows(yield func(api.Change, error) bool) {
	s.HistoryRows(func(row history.Row, err error) bool { return yield(api.Change{Key: row.Key, Value: row.Value}, err) })
}

// HistoryRows is Rows with the revisions and the lease of each row.
func (s *Snapshot) HistoryRows(yield func(history.Row, error) bool) {
	stopped := false
	err := mvcc.Rows(s.view, s.id, history.Span{}, func(row history.Row) error {
		stopped = !yield(row, nil)
		if stopped {
			return store.ErrStop
		}
		return nil
	})
	if err != nil && !stopped {
		yield(history.Row{}, err)
	}
}

// Leases yields the id and the TTL of each lease, in the order of the ids as unsigned numbers.
func (s *Snapshot) Leases(yield func(history.Lease, error) bool) {
	stopped := false
	err := mvcc.Leases(s.view, s.id, func(l history.Lease) error {
		stopped = !yield(l, nil)
		if stopped {
			return store.ErrStop
		}
		return nil
	})
	if err != nil && !stopped {
		yield(history.Lease{}, fmt.Errorf("table %s: %w", s.id, err))
	}
}

// Close releases the files and memory that the snapshot pins.
func (s *Snapshot) Close() error { return s.view.Close() }

// HeadRows is HistoryRows in the form of exports and backups.
func (s *Snapshot) HeadRows(yield func(api.Change, error) bool) {
	s.HistoryRows(func(row history.Row, err error) bool {
		head := &api.RowHead{Created: row.Created, Modified: row.Modified, Writes: row.Writes, Lease: api.LeaseID(row.Lease)}
		return yield(api.Change{Key: row.Key, Value: row.Value, Head: head}, err)
	})
}

// Terms is Leases in the form of exports and backups.
func (s *Snapshot) Terms() (terms []api.LeaseTerm, _ error) {
	for l, err := range s.Leases {
		if err != nil {
			return nil, err
		}
		terms = append(terms, api.LeaseTerm{ID: api.LeaseID(l.ID), TTL: l.TTL})
	}
	return terms, nil
}
