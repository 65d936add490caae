package overview

import (
	"context"

	"golang.org/x/sync/errgroup"

	"tidal/node/api"
	"tidal/node/internal/format/wire"
	"tidal/node/internal/placement/directory"
	"tidal/node/internal/placement/owner"
	"tidal/node/internal/state/meta"
)

// Metadata is this node's view of the metadata. cluster.Metadata implements it.
type Metadata interface {
	View() *meta.View
	Changed() <-chan struct{}
	Formed() bool
	Draining() bool
	RaftLeader() (node string, term uint64)
	Withdrew(inc api.Incarnation) bool
}

// Peers is the condition of the other nodes. cluster.Peers implements it.
type Peers interface {
	Heard(node string) bool
	DiskFull(node string) bool
	DownText(node string) string
	Unreached() []string
}

// Placement has the preferred owners. cluster.Placement implements it.
type Placement interface {
	Places() (places map[api.TableID]string, version uint64)
	PinnedBy(id api.TableID, node string) string
}

// Options configure an Overview.
type Options struct {
	Node      string // own id
	Metadata  Metadata
	Peers     Peers
	Placement Placement
	Directory *directory.Directory
	// Opened is closed once the metadata is open.
	Opened <-chan struct{}
	// Head returns the cluster's status without tables.
	Head func() api.Status
	// Call calls another node.
	Call func(ctx context.Context, node string, method wire.Method, payload []byte) ([]byte, error)
	// Positions calls f for each replica on this node, in the order of the table ids.
	Positions func(f func(owner.Position))
	// Watches calls f for each table that is watched on this node, with the lag of the slowest watch in revisions.
	Watches func(f func(table api.TableID, watches, lag int64))
	// Events receives the changes. It must not block.
	Events func(api.Event)
}

// Overview observes the cluster. It is safe for concurrent use.
type Overview struct {
	o       Options
	samples samples
	cache   snapshotCache
}

// New returns an Overview that does nothing until Run.
func New(o Options) *Overview {
	ov := &Overview{o: o}
	ov.samples.init()
	return ov
}

// Run emits events and collects the positions of replicas until ctx ends.
func (ov *Overview) Run(ctx context.Context) error {
	select {
	case <-ov.o.Opened:
	case <-ctx.Done():
		return nil
	}
	var g errgroup.Group
	g.Go(func() error { return ov.watch(ctx) })
	g.Go(func() error { return ov.collect(ctx) })
	return g.Wait()
}
