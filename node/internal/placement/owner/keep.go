package owner

import (
	"context"
	"sync/atomic"
	"time"

	"tidal/node/api"
	"tidal/node/internal/format/history"
	"tidal/node/internal/format/wire"
	"tidal/node/internal/state/mvcc"
)

// By default a table keeps compacted revisions for its retention. To free them early, the owner releases them: it takes the
// time to keep out of the table's log until they are trimmed, and then puts it back. That needs no entry of a new kind.

// release is the state of that on one replica.
type release struct {
	before atomic.Int64  // The revisions before this one are released.
	term   atomic.Uint64 // In this term the owner has looked for a release that an earlier owner began.
}

// keepsByDefault reports whether a table keeps compacted revisions although no operator has said so.
func (t *Tables) keepsByDefault(r *replica) bool {
	return t.o.Space.level() >= wire.Level4 && r.placement.Load().source.Limits.KeepsByDefault(t.defaultLimits())
}

// timeToKeep returns the time to keep compacted revisions that a table's log should have now.
func (t *Tables) timeToKeep(r *replica) time.Duration {
	released := &r.upkeep.released
	if !t.keepsByDefault(r) {
		released.before.Store(0)
		return time.Duration(t.limitsOf(r).Keep) * time.Second
	}

	if state := r.history(); state != nil {
		term := r.state.Load().Term
		if released.term.Load() != term {
			released.before.Store(releasedByEarlierOwner(state))
			released.term.Store(term)
		}

		if state.HoldsBefore(released.before.Load()) {
			return 0
		}
	}
	return time.Duration(r.placement.Load().source.History.Public().DefaultKeep()) * time.Second
}

// releasedByEarlierOwner returns the revision before which a table's log shows the history as discarded.
func releasedByEarlierOwner(state *mvcc.State) int64 {
	if state.Keep > 0 {
		return 0
	}
	return state.Floor
}

// releaseKept discards the compacted revisions that a table keeps by default. They leave its size at once.
func (t *Tables) releaseKept(ctx context.Context, r *replica) error {
	state := r.history()
	if state == nil || !t.keepsByDefault(r) {
		return nil
	}

	r.upkeep.released.before.Store(state.Floor)
	return t.ensureHistory(ctx, r)
}

// asksForRelease reports whether a request is an admin's order to free the kept revisions.
func asksForRelease(req *api.Request) bool {
	if req.Op != api.OpCompact || req.Principal.Role != api.RoleAdmin {
		return false
	}
	revision, err := history.DecodeCompact(req.Value)
	return err == nil && revision == history.ReleaseKept
}

// freesFullTable reports whether a request is an admin's compaction of a table at its size limit. That is how the operators
// of etcd end the alarm NOSPACE.
func freesFullTable(r *replica, req *api.Request) bool {
	if req.Op != api.OpCompact || req.Principal.Role != api.RoleAdmin {
		return false
	}

	r.size.mu.Lock()
	defer r.size.mu.Unlock()
	return r.size.full
}

// crowdsKubernetes reports whether revisions that are kept only by default bring a table of Kubernetes near its size
// limit. Kubernetes relies on its compactions for room, and stops when its table is full.
func (t *Tables) crowdsKubernetes(r *replica, count *sizeCount) bool {
	state := r.history()
	if state == nil || !count.hasMarker || !t.keepsByDefault(r) || state.Oldest() >= state.Floor {
		return false
	}

	limit := int64(t.limitsOf(r).Size)
	return limit > 0 && count.used() >= limit/4*3
}
