package kv

import (
	"cmp"
	"context"
	"fmt"

	"tidal/node/api"
	"tidal/node/internal/format/apierr"
	"tidal/node/internal/format/history"
	"tidal/node/internal/format/wire"
)

// CompactTo discards the history before a version, or before the current one if that is nil. Unlike Compact, it takes
// a version that is compacted already. An admin's call also frees the revisions that the table keeps by default, unless
// the table is compacted beyond the version: the owner can only free all of them.
func (s *Service) CompactTo(ctx context.Context, c Caller, to *api.Version) (api.Compaction, error) {
	now, err := s.CurrentRevision(ctx, c)
	if err != nil {
		return api.Compaction{}, err
	}
	current := Version(now.Table, now.Revision)
	v := *cmp.Or(to, &current)
	switch {
	case v.Table != now.Table:
		return api.Compaction{}, apierr.BadRequest("version %s is not of table %s, which is at %s", v, c.Table, current)
	case v.Index > current.Index:
		return api.Compaction{}, &api.Error{Code: api.CodeFutureRevision, Message: fmt.Sprintf("version %s is in the future: the table is at %s", v, current)}
	}

	revisions := []int64{int64(v.Index)}
	if c.Principal.Role == api.RoleAdmin && int64(v.Index) >= now.Floor {
		revisions = append(revisions, history.ReleaseKept)
	}
	for _, revision := range revisions {
		req := c.request(ctx, api.OpCompact, history.AppendCompact(nil, revision))
		req.Born.Table = now.Table // not another table of that name
		if _, err = s.call(ctx, req); err != nil && api.CodeOf(err) != api.CodeCompacted {
			return api.Compaction{}, err
		}
	}
	return api.Compaction{Version: Version(now.Table, max(int64(v.Index), now.Floor)), KeepsReplaced: s.o.Level() < wire.Level4}, nil
}
