package kv

import (
	"context"

	"tidal/node/api"
	"tidal/node/internal/format/apierr"
	"tidal/node/internal/format/history"
)

// BeginLoad closes an empty table to clients, for a restore or an import. Like the other steps, it may be repeated.
func (s *Service) BeginLoad(ctx context.Context, c Caller) error {
	return s.load(ctx, c, &history.Load{Step: history.LoadBegin})
}

// LoadRows writes leases, rows with their heads, and deletes into a closed table.
func (s *Service) LoadRows(ctx context.Context, c Caller, terms []api.LeaseTerm, changes []api.Change) error {
	l := &history.Load{Step: history.LoadRows}
	for _, term := range terms {
		l.Leases = append(l.Leases, history.Lease{ID: history.LeaseID(term.ID), TTL: min(term.TTL, history.MaxTTL)})
	}
	for i := range changes {
		switch row, h := &changes[i], changes[i].Head; {
		case row.Delete:
			l.Deletes = append(l.Deletes, row.Key)
		case h == nil:
			return apierr.BadRequest("row %q of the load lacks created, modified and writes", row.Key)
		default:
			l.Rows = append(l.Rows, history.Row{
				Key: row.Key, Value: row.Value, Created: h.Created, Modified: h.Modified, Writes: h.Writes, Lease: history.LeaseID(h.Lease),
			})
		}
	}
	return s.load(ctx, c, l)
}

// EndLoad opens a closed table at a revision.
func (s *Service) EndLoad(ctx context.Context, c Caller, revision int64) error {
	return s.load(ctx, c, &history.Load{Step: history.LoadOpen, Revision: revision})
}

func (s *Service) load(ctx context.Context, c Caller, l *history.Load) error {
	if err := l.Check(); err != nil {
		return err
	}
	_, err := s.call(ctx, c.request(ctx, api.OpLoad, history.AppendLoad(nil, l)))
	return err
}
