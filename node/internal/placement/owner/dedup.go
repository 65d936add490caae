package owner

import (
	"context"
	"time"

	"tidal/node/api"
	"tidal/node/internal/state/table"
	"tidal/node/internal/sys/quota"
)

// clockPause is the minimum interval between entries that advance a table's clock for refused writes.
const clockPause = time.Second

// dedupReserveRate is the number of admins' deletes and compactions a second that a node adds to full dedup caches. A rate
// also bounds the caches of other nodes, whose sizes are unknown here: they grow by 8 MiB at most.
const dedupReserveRate = 90

// checkDedupSpace refuses a new write while the dedup cache is full, for the table or for a node with one
// of its replicas. A retry of a cached write needs no space and passes.
func (t *Tables) checkDedupSpace(ctx context.Context, r *replica, req *api.Request, does effect) error {
	if t.dedupFull(r, req.Keyed) == nil || r.table.Load().Knows(req.ID) {
		return nil
	}
	if does.frees && req.Principal.Role == api.RoleAdmin && t.dedupReserve.take(dedupReserveRate, 1) == 0 {
		return nil
	}
	if err := t.advanceClock(ctx, r); err != nil {
		return t.refusal(r, err)
	}
	err := t.dedupFull(r, req.Keyed)
	if err != nil {
		t.o.Meter.Refused(quota.Dedup)
	}
	return err
}

// dedupFull returns an error that names the full dedup cache, or nil.
func (t *Tables) dedupFull(r *replica, keyed bool) error {
	switch {
	case r.table.Load().Full(keyed):
		return dedupFullError("table "+r.info.Name, keyed)
	case t.budget.DedupFull(keyed):
		return dedupFullError("node "+t.o.Node, keyed)
	case t.o.DedupFull == nil:
		return nil
	}
	if node := t.o.DedupFull(r.info.ID, keyed); node != "" {
		return dedupFullError("node "+node, keyed)
	}
	return nil
}

// DedupFull reports whether this node's dedup cache is nearly full: the one for idempotency keys if keyed,
// otherwise the one for generated request ids.
func (t *Tables) DedupFull(keyed bool) bool { return t.budget.DedupFull(keyed) }

// Remembered returns the memory use of one of this node's dedup caches, in bytes.
func (t *Tables) Remembered(keyed bool) int64 { return t.budget.Bytes(keyed) }

// dedupFullError returns the refusal for a full dedup cache. holder names a table or a node.
func dedupFullError(holder string, keyed bool) *api.Error {
	if keyed {
		return &api.Error{
			Code: api.CodeTooMany, Message: holder + " has a full " + api.HeaderIdempotency + " cache",
			Hint: "an answer is kept for " + table.KeyedTTL.String() + "; writes without the header are still accepted", RetryAfter: 10 * time.Second,
		}
	}
	return &api.Error{
		Code: api.CodeTooMany, Message: holder + " has a full deduplication cache: too many writes in the last " + table.GeneratedTTL.String(),
		RetryAfter: time.Second,
	}
}

// advanceClock proposes an empty entry, at most once per clockPause. Cached answers expire by the table's
// clock, which only entries advance: a table that refuses all writes would stay full.
func (t *Tables) advanceClock(ctx context.Context, r *replica) error {
	now := time.Now().UnixNano()
	last := r.clockAdvanced.Load()
	if now-last < int64(clockPause) || !r.clockAdvanced.CompareAndSwap(last, now) {
		return nil
	}
	_, err := t.o.Host.Propose(ctx, uint64(r.info.ID), [16]byte{}, nil)
	return err
}
