package node

import (
	"context"
	"time"

	"tidal/node/api"
	"tidal/node/internal/cluster"
	"tidal/node/internal/pace"
	"tidal/node/internal/router"
)

// rows serves row requests through the router.
type rows struct {
	gate   *cluster.Gate
	peers  *cluster.Peers
	router *router.Router
	pace   *pace.Limiter
}

// Do implements server.Rows.
func (r rows) Do(ctx context.Context, req *api.Request) (*api.Response, error) {
	if err := r.gate.Fence(); err != nil {
		return nil, err
	}
	defer r.observeLatency(time.Now())
	resp, err := r.router.Do(ctx, req)
	if err != nil {
		return nil, r.peers.Explain(req.Table, err)
	}
	return resp, nil
}

// observeLatency reports a row request to the pacer of snapshots.
func (r rows) observeLatency(begun time.Time) {
	now := time.Now()
	r.pace.Observe(now, now.Sub(begun))
}

// routes gives the router the owners of the tables.
type routes struct {
	*cluster.Metadata

	peers *cluster.Peers
}

// Find implements router.Directory.
func (r routes) Find(name string) (router.Route, bool) {
	route, ok := r.peers.Find(name)
	return router.Route(route), ok
}

// Detour implements router.Directory.
func (r routes) Detour(node string) string { return r.peers.Detour(node) }
