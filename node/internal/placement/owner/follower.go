package owner

import (
	"context"
	"time"

	"tidal/node/api"
	"tidal/node/internal/format/wire"
	"tidal/node/internal/sys/trace"
	"tidal/node/kit/sleep"
)

const (
	// slowLoop is the time without an iteration of the raft loop from which a follower leaves reads to the owner.
	slowLoop = 250 * time.Millisecond
	// recentWait is the wait of a serializable read for entries that are committed. Their commit index is on its way.
	recentWait = 25 * time.Millisecond
)

// ReadAsFollower serves a query on a replica that does not lead, once it has every write that was acknowledged before.
// stale-owner means that the owner must serve the query.
func (t *Tables) ReadAsFollower(ctx context.Context, id api.TableID, req *api.Request) (*api.Response, error) {
	r := t.find(id)
	if r == nil || t.o.Space.level() < wire.Level4 || !t.answersQueries(r) {
		return nil, t.leftToOwner()
	}
	trace.From(ctx).Enter(trace.Quorum)
	if err := t.o.Host.ReadAsFollower(ctx, uint64(id)); err != nil {
		return nil, t.leftToOwner()
	}
	return t.queryLocally(ctx, r, req)
}

// ReadRecent serves a query without asking another node, if the replica has applied an index and all that it knows to
// be committed. stale-owner means that it has not.
func (t *Tables) ReadRecent(ctx context.Context, id api.TableID, req *api.Request, index uint64) (*api.Response, error) {
	r := t.find(id)
	if r == nil || !t.answersQueries(r) || !r.awaitApplied(ctx, max(index, r.gauge.Frontier.Load())) {
		return nil, t.leftToOwner()
	}
	return t.queryLocally(ctx, r, req)
}

// answersQueries reports whether a replica's answer is as good as the owner's. Only the owner can keep a table to its
// limit of reads, and check a client whose grants this node may have missed.
func (t *Tables) answersQueries(r *replica) bool {
	if r.quarantined.Load() || !r.gauge.Whole.Load() || !r.gauge.Current.Load() || t.o.Host.Idle() >= slowLoop {
		return false
	}
	if r.node(r.id) == "" || r.node(r.state.Load().Lead) == "" { // this replica or its leader is leaving
		return false
	}
	if r.history() == nil || t.configureEntry(r) != nil {
		return false
	}
	return r.state.Load().Owns || (t.limitsOf(r).Reads == 0 && (t.o.FollowsMetadata == nil || t.o.FollowsMetadata()))
}

func (t *Tables) queryLocally(ctx context.Context, r *replica, req *api.Request) (*api.Response, error) {
	local := *req
	local.Local = true

	// A new table is empty and has history before its load begins, so only the mark shows that it is incomplete.
	if r.waitsForRestore(&local) {
		return nil, t.leftToOwner()
	}
	return t.atRate(ctx, r, &local, t.executeCall)
}

func (t *Tables) leftToOwner() error {
	return &api.Error{Code: api.CodeStaleOwner, Message: "node " + t.o.Node + " has no replica of the table that can answer"}
}

// awaitApplied reports whether the replica has applied an index within recentWait.
func (r *replica) awaitApplied(ctx context.Context, index uint64) bool {
	if r.gauge.Applied.Load() >= index {
		return true
	}
	trace.From(ctx).Enter(trace.Commit)
	for end := time.Now().Add(recentWait); ; {
		advanced := r.gauge.Advanced.Wait()
		if r.gauge.Applied.Load() >= index {
			return true
		}
		if left := time.Until(end); left <= 0 || !sleep.OrWake(ctx, left, advanced) {
			return false
		}
	}
}

// Applied returns the applied index of this node's replica of a table, or false if there is none.
func (t *Tables) Applied(id api.TableID) (uint64, bool) {
	r := t.find(id)
	if r == nil {
		return 0, false
	}
	return r.gauge.Applied.Load(), true
}
