package node

import (
	"cmp"
	"context"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/sync/errgroup"

	"tidal/node/api"
	"tidal/node/internal/space"
	"tidal/node/internal/store"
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
		if n.lock.moved(n.o.Config.Node.Data) {
			return ErrMoved
		}
		return nil
	}
	if err := n.space.Watch(ctx, verify, n.cluster.Drain.SetDiskFull); err != nil {
		n.reportFatal(err) // an error of the group would stop the node in order, with further writes
		<-ctx.Done()
	}
	return nil
}

// admitSnapshot refuses a table's snapshot that the disk has no space for.
func (n *node) admitSnapshot(group uint64, received, total int64) error {
	l, isTable := n.tables.Local(api.TableID(group))
	if !isTable {
		return nil
	}
	present, err := n.db.DiskUsage(store.GroupRange(group))
	if err != nil {
		return err
	}
	return n.space.Admit(space.Snapshot{Table: l.ID, Name: l.Name, Received: received, Total: total, Replaces: int64(present)})
}

// spaceMeters returns the metrics of disk space.
func spaceMeters(s *space.Monitor) []prometheus.Collector {
	gauge := func(name, help string, value func(*api.Space) float64) prometheus.Collector {
		return gaugeFunc(name, help, func() float64 { return value(cmp.Or(s.Report(), &api.Space{})) })
	}
	return []prometheus.Collector{
		gauge("tidal_disk_free_bytes", "Bytes that the file system of the data directory has left.", func(r *api.Space) float64 { return float64(r.Available) }),
		gauge("tidal_disk_reserve_bytes", "Bytes that must be left, or the node takes no rows.", func(r *api.Space) float64 { return float64(r.Reserve) }),
		gauge("tidal_disk_full", "1 while the node takes no rows, for want of space.", func(r *api.Space) float64 { return boolValue(r.Full) }),
	}
}
