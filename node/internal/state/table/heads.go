package table

import (
	"tidal/node/api"
	"tidal/node/internal/format/history"
)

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
