package node

import (
	"tidal/node/internal/cluster"
	"tidal/node/internal/rows/router"
)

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
