package router

import (
	"context"
	"sync"

	"tidal/node/api"
)

// Replicas serves queries from this node's replica, wherever the owner is. stale-owner means that the replica cannot
// answer. Other errors are final.
type Replicas interface {
	// ReadAsFollower is linearizable.
	ReadAsFollower(ctx context.Context, table api.TableID, req *api.Request) (*api.Response, error)
	// ReadRecent asks no other node, and sees the log up to an index.
	ReadRecent(ctx context.Context, table api.TableID, req *api.Request, index uint64) (*api.Response, error)
	// Applied returns the replica's applied index, or false without a replica.
	Applied(table api.TableID) (uint64, bool)
}

// ReplicaIsBehind reports whether this node's replica of a table lacks an entry that the node has shown to a client.
func (r *Router) ReplicaIsBehind(table string) bool {
	route, known := r.o.Directory.Find(table)
	if !known || r.o.Replicas == nil {
		return false
	}
	applied, held := r.o.Replicas.Applied(route.Table)
	return held && applied < r.positions.newest(route.Table)
}

// readNearby tries the cheaper ways to answer a query, once. It returns nil, nil if the owner must serve the request as
// usual.
func (d *delivery) readNearby(ctx context.Context, route Route) (*api.Response, error) {
	r := d.r
	if d.req.Op != api.OpQuery || d.triedNearby || r.o.Replicas == nil || route.Owner == "" {
		return nil, nil
	}
	d.triedNearby = true
	var resp *api.Response
	var err error
	switch {
	case d.serializable:
		resp, err = d.readSerializable(ctx, route)
	case route.Owner != r.o.Node:
		resp, err = r.o.Replicas.ReadAsFollower(ctx, route.Table, d.req)
	}
	if err != nil && api.KindOf(api.CodeOf(err)).Route {
		return nil, nil
	}
	if resp != nil {
		d.attempts++
		resp.Owner = route.Owner
		r.positions.observe(resp.Committed())
	}
	return resp, err
}

// readSerializable reads this node's replica, or else the owner's, without a quorum. The answer has all that this node
// has shown to any client.
func (d *delivery) readSerializable(ctx context.Context, route Route) (*api.Response, error) {
	r := d.r
	seen := r.positions.newest(route.Table)
	resp, err := r.o.Replicas.ReadRecent(ctx, route.Table, d.req, seen)
	if api.CodeOf(err) == api.CodeStaleOwner && route.Owner != r.o.Node {
		unconfirmed := *d.req
		unconfirmed.Local = true
		resp, err = r.forward(ctx, route.Owner, &unconfirmed)
		if code := api.CodeOf(err); code == api.CodeNotReady || (err == nil && resp.Committed().Index < seen) {
			return nil, nil // that node has lost the table
		}
	}
	if api.CodeOf(err) == api.CodeFutureRevision { // the client may have the revision from another node
		return nil, nil
	}
	return resp, err
}

// maxPositions bounds the position cache, above the table limit of a cluster. A full cache is cleared.
const maxPositions = 20_000

// positions caches the newest position of each table, taken from responses. For a
// table without a local replica, the directory only has the position at which the owner took over.
type positions struct {
	mu struct {
		sync.Mutex
		known map[api.TableID]uint64
	}
}

// observe records a committed position.
func (p *positions) observe(at api.Position) {
	if at.Index == 0 {
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	known, old := p.mu.known[at.Table]
	if at.Index <= known {
		return
	}
	if p.mu.known == nil || (!old && len(p.mu.known) >= maxPositions) {
		p.mu.known = map[api.TableID]uint64{}
	}
	p.mu.known[at.Table] = at.Index
}

// newest returns the table's highest recorded index, or 0.
func (p *positions) newest(table api.TableID) uint64 {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.mu.known[table]
}
