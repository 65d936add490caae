package backup

// This file keeps a restore from filling the links between the nodes, for which the applications beside it would wait.
//
// A quick commit proves only that the links of its own table are fast: a table with one replica may cross none at all. So
// the tables with the same owner and replicas have a window of their own, which begins small. Such groups still share
// links with each other, so a batch also needs room in one window for the whole restore.

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"tidal/node/api"
	"tidal/node/kit/inflight"
)

// links names the way of a table's rows from its owner to its replicas.
type links struct {
	owner    string
	replicas string
}

// pace limits the bytes in flight of the tables that use the same links.
type pace struct {
	ownLinks *inflight.Window
	allLinks *inflight.Window
	replicas *replicaWait
}

// paces holds the paces of one restore. It is not safe for concurrent use, but each pace is.
type paces struct {
	describe describeTable
	allLinks *inflight.Window
	stuck    stuckNodes
	byLinks  map[links]*pace
}

func newPaces(describe describeTable) *paces {
	return &paces{describe: describe, allLinks: inflight.NewWindow(), byLinks: map[links]*pace{}}
}

// of returns the pace of a table.
func (p *paces) of(table *api.Table) *pace {
	var nodes []string
	for _, replica := range table.Replicas {
		nodes = append(nodes, replica.Node)
	}
	slices.Sort(nodes)
	used := links{owner: cmp.Or(table.Owner, table.Place), replicas: strings.Join(nodes, " ")}

	if p.byLinks[used] == nil {
		replicas := &replicaWait{describe: p.describe, stuck: &p.stuck}
		p.byLinks[used] = &pace{ownLinks: inflight.NewWindow(), allLinks: p.allLinks, replicas: replicas}
	}
	return p.byLinks[used]
}

// batchSize returns the size in bytes at which a batch ends.
func (p *pace) batchSize() int { return min(p.ownLinks.Size(), p.allLinks.Size()) }

// send waits for room, and commits a batch. That counts as in flight until the replicas beyond its quorum have it too.
func (p *pace) send(ctx context.Context, table string, bytes int, commit func() error) error {
	replicate := func() error {
		if err := commit(); err != nil {
			return err
		}
		p.replicas.afterBatch(ctx, table, bytes)
		return nil
	}
	return p.ownLinks.Send(ctx, bytes, func() error { return p.allLinks.Send(ctx, bytes, replicate) })
}
