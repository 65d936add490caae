package kv

import (
	"context"
	"slices"

	"tidal/node/api"
	"tidal/node/internal/format/apierr"
)

// obeyScannedVersions turns the versions of rows that were scanned from a batch's own table into its conditions. A program
// that reads rows, changes them and writes them back then overwrites no newer row.
func (s *Service) obeyScannedVersions(ctx context.Context, req *api.Request) error {
	hasVersions := slices.ContainsFunc(req.Changes, func(change api.Change) bool { return change.Scanned != api.Version{} })
	if !hasVersions || req.IfNoneMatch { // An import overwrites no row anyway.
		return nil
	}

	// A cached id may be that of a dropped table, and would make the conditions look like versions of another table.
	if s.o.ForgetTable != nil {
		s.o.ForgetTable(req.Table)
	}
	lookup := api.Request{Table: req.Table, Deadline: req.Deadline}
	table, err := s.pin(ctx, &lookup)
	if err != nil {
		return err
	}

	for i := range req.Changes {
		change := &req.Changes[i]
		if change.Scanned.Table != table {
			continue
		}
		if change.IfVersion != (api.Version{}) && change.IfVersion != change.Scanned {
			return apierr.BadRequest("change %d: its version is %s, and its if_version %s", i+1, change.Scanned, change.IfVersion)
		}
		change.IfVersion = change.Scanned
	}

	// Conditions need a feature level.
	return s.Check(req)
}
