package owner

import (
	"context"
	"sync"

	"tidal/node/api"
	"tidal/node/internal/format/wire"
)

func (r *replica) readOnly() bool { return r.placement.Load().source.ReadOnly }

func (r *replica) closedForRestore() bool { return r.placement.Load().source.Restore.Closed }

// waitsForRestore reports whether a request must be refused because the replica lacks restored rows.
func (r *replica) waitsForRestore(req *api.Request) bool {
	mark := &r.placement.Load().source.Restore
	if !mark.Closed {
		return req.Local && r.gauge.Applied.Load() < mark.Index
	}
	isImport := req.Op == api.OpBatch && req.IfNoneMatch
	if isImport || req.Op == api.OpLoad {
		return req.Principal.Role != api.RoleAdmin
	}
	isRepeat := req.Op.Writes() && r.table.Load().Knows(req.ID) // it gets its first answer
	return !isRepeat
}

func (r *replica) readOnlyError() error {
	return &api.Error{
		Code: api.CodeConflict, Message: "table " + r.info.Name + " is read-only",
		Hint: "`tidal tables read-only " + r.info.Name + " off` lets it take writes again",
	}
}

// checkWritable refuses a new write to a read-only table. A repeat gets its first answer, and a compaction changes no row.
func (r *replica) checkWritable(req *api.Request) error {
	if r.closedForRestore() { // only the restore gets here, and it sets read-only before it opens the table
		return nil
	}
	if r.readOnly() && req.Op != api.OpCompact && !r.table.Load().Knows(req.ID) {
		return r.readOnlyError()
	}
	return nil
}

// nearsCeiling reports whether a revision leaves less than half a step below the table's ceiling in the metadata, or that
// ceiling is only a guess.
func (t *Tables) nearsCeiling(r *replica, revision int64) bool {
	table := r.placement.Load().source
	near := revision > table.Ceiling()-wire.RevisionStep/2 || table.Reserved == wire.Unreported
	return near && revision > 0 && t.o.Reserve != nil && t.o.Space.level() >= wire.Level4
}

// reserve raises the table's ceiling to a step above a revision, if that revision is near it.
func (t *Tables) reserve(ctx context.Context, r *replica, revision int64) error {
	if !t.nearsCeiling(r, revision) {
		return nil
	}
	if err := t.o.Reserve(ctx, api.Reached{Table: r.info.Name, Revision: revision + wire.RevisionStep}); err != nil {
		return &api.Error{Code: api.CodeNotReady, Message: "the revisions of table " + r.info.Name + " cannot be reserved: " + api.AsError(err).Message}
	}
	return nil
}

// reserveAhead reserves revisions in the background, so that no expiry waits for the metadata.
func (t *Tables) reserveAhead(ctx context.Context, r *replica, running *sync.WaitGroup) {
	s := r.history()
	if s == nil || !t.nearsCeiling(r, s.Revision) || !r.upkeep.reserving.CompareAndSwap(false, true) {
		return
	}
	running.Go(func() {
		defer r.upkeep.reserving.Store(false)
		limited, cancel := context.WithTimeout(ctx, upkeepTimeout)
		defer cancel()
		_ = t.reserve(limited, r, s.Revision) // a later round tries again
	})
}
