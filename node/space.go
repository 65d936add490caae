package node

import (
	"context"

	"golang.org/x/sync/errgroup"

	"tidal/node/api"
	"tidal/node/internal/disk/space"
	"tidal/node/internal/disk/store"
	"tidal/node/internal/placement/owner"
)

// maintainDisk starts the background work of the storage.
func (n *node) maintainDisk(run context.Context, g *errgroup.Group) {
	g.Go(func() error { return n.watchSpace(run) })
	g.Go(func() error { return n.db.WatchLoad(run, n.host.Wake) })
	g.Go(func() error { return n.db.RunSweeps(run) })
	g.Go(func() error { return n.db.RunReclaim(run) })
}

// watchSpace tracks the free space until ctx ends. A replaced data directory is fatal.
func (n *node) watchSpace(ctx context.Context) error {
	verify := func() error {
		if n.lock.Moved(n.o.Config.Node.Data) {
			return ErrMoved
		}
		return nil
	}
	n.space.SetLargest(func() (tables, remedy string) { return n.tables.Largest(nil) })
	if err := n.space.Watch(ctx, verify, n.cluster.Drain.SetDiskFull); err != nil {
		// Returning the error would stop the node gracefully, which writes to the directory.
		n.reportFatal(err)
		<-ctx.Done()
	}
	return nil
}

// spaceOptions returns the callbacks that owner.Tables needs to manage disk space. They look up
// n.cluster and n.rows only when called, because those parts are built later.
func (n *node) spaceOptions() owner.SpaceOptions {
	return owner.SpaceOptions{
		Headroom: func(node string) int64 { return n.cluster.Peers.Headroom(node) },
		Level:    n.level,
		Visible:  func(p api.Principal) func(string) bool { return n.rows.Visible(p) },
	}
}

// headroom implements cluster.Options.Headroom.
func (n *node) headroom() int64 { return n.space.Headroom(n.db.Unflushed()) }

// admitSnapshot returns an error if the disk has no space for an incoming snapshot of a table.
func (n *node) admitSnapshot(group uint64, received, total int64) error {
	l, isTable := n.tables.Local(api.TableID(group))
	if !isTable {
		return nil
	}
	x := space.Snapshot{Table: l.ID, Name: l.Name, Received: received, Total: total}
	// The snapshot will free the space of the replica that it replaces. But measuring that replica
	// requires reading files, and this function runs for each part of a snapshot. So measure it
	// only if the snapshot does not fit otherwise.
	if !n.space.Fits(x) {
		present, err := n.db.DiskUsage(store.GroupRange(group))
		if err != nil {
			return err
		}
		x.Replaces = int64(present)
	}
	return n.space.Admit(x)
}
