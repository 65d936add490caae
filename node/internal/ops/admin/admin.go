package admin

import (
	"context"
	"slices"
	"sync"
	"time"

	"tidal/node/api"
	"tidal/node/internal/cluster"
	"tidal/node/internal/disk/store"
	"tidal/node/internal/format/wire"
	"tidal/node/internal/raft/rafthost"
	"tidal/node/kit/sleep"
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

// Defaults returns the cluster's defaults in the local view.
func (ad *Admin) Defaults() api.Defaults { return ad.cluster.View().Defaults }

// SetDefaults changes some defaults, and asks every member to enforce them.
func (ad *Admin) SetDefaults(ctx context.Context, change api.DefaultsChange) (api.DefaultsResult, error) {
	limited, cancel := context.WithTimeout(ctx, api.Patience)
	defer cancel()
	if err := ad.awaitLoop(limited); err != nil {
		return api.DefaultsResult{}, err
	}
	if err := ad.cluster.Metadata.Propose(limited, &wire.MetaCommand{Kind: wire.MetaSetDefaults, Defaults: change}); err != nil {
		return api.DefaultsResult{}, err
	}
	unconfirmed := ad.spread(ctx)
	return api.DefaultsResult{Defaults: ad.Defaults(), Unconfirmed: unconfirmed}, nil
}

// spreadTimeout is the time that a member has to confirm a change of the metadata.
const spreadTimeout = 3 * time.Second

// spread makes every member apply the metadata's committed changes. It returns the members that did not
// confirm that, sorted. The method needs wire.Level3.
func (ad *Admin) spread(ctx context.Context) (unconfirmed []string) {
	ctx, cancel := context.WithTimeout(ctx, spreadTimeout)
	defer cancel()
	members := ad.cluster.View().Members
	unconfirmed = make([]string, len(members))
	var wg sync.WaitGroup
	for i, m := range members {
		wg.Go(func() {
			if !ad.confirms(ctx, m.Node) {
				unconfirmed[i] = m.Node
			}
		})
	}
	wg.Wait()
	return slices.DeleteFunc(unconfirmed, func(node string) bool { return node == "" })
}

// confirms asks a member until it has applied the changes. A member without a lease is asked once.
func (ad *Admin) confirms(ctx context.Context, node string) bool {
	if node == ad.node {
		return ad.answerFresh(ctx) == nil
	}
	for {
		if _, err := ad.cluster.Peers.Ask(ctx, node, wire.MethodFresh, nil); err == nil {
			return true
		}
		if !ad.cluster.View().Live(node) || !sleep.For(ctx, 100*time.Millisecond) {
			return false
		}
	}
}

// answerFresh is CatchUp whose result outlasts a crash.
func (ad *Admin) answerFresh(ctx context.Context) error {
	if err := ad.CatchUp(ctx); err != nil {
		return err
	}
	return ad.db.NewBatch().Commit(true)
}

// CatchUp returns once this node acts on all changes that were committed before the call.
func (ad *Admin) CatchUp(ctx context.Context) error {
	if err := ad.cluster.Metadata.Fresh(ctx); err != nil {
		return err
	}
	return ad.cluster.Replicas.AwaitReconciled(ctx)
}
