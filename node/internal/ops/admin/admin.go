package admin

import (
	"context"

	"tidal/node/internal/cluster"
	"tidal/node/internal/disk/store"
	"tidal/node/internal/format/wire"
	"tidal/node/internal/raft/rafthost"
)

// Admin carries out the operator's requests. It is safe for concurrent use.
type Admin struct {
	node    string
	cluster *cluster.Cluster
	host    *rafthost.Host
	db      *store.DB
}

// New returns the Admin of a node, and registers its peer calls with the cluster.
func New(node string, c *cluster.Cluster, host *rafthost.Host, db *store.DB) *Admin {
	ad := &Admin{node: node, cluster: c, host: host, db: db}
	c.Handle(wire.MethodStatus, ad.answerLag)
	c.Handle(wire.MethodAwait, func(ctx context.Context, payload []byte) ([]byte, error) { return nil, ad.answerAwait(ctx, payload) })
	c.Handle(wire.MethodFresh, func(ctx context.Context, _ []byte) ([]byte, error) { return nil, ad.answerFresh(ctx) })
	return ad
}
