package cluster

import (
	"cmp"
	"maps"
	"sync"

	"tidal/node/api"
	"tidal/node/internal/format/wire"
	"tidal/node/internal/placement/place"
	"tidal/node/internal/state/meta"
)

// chooseNodes picks the nodes for a new table's replicas. It runs only on the metadata leader, so
// that each choice sees the earlier ones.
func (md *Metadata) chooseNodes(cmd *wire.MetaCommand) ([]string, error) {
	v := md.View()
	held := md.loads.get(v)
	var nodes []place.Candidate
	for _, m := range v.Members {
		if !m.Leaving {
			nodes = append(nodes, place.Candidate{Node: m.Node, Zone: m.Zone, Load: held[m.Node], State: md.fitness(v, m.Node)})
		}
	}
	// Nodes that are draining or down count: a table created during a roll must still get its third replica.
	return place.Choose(nodes, cmp.Or(cmd.Wanted, min(api.DefaultReplicas, len(nodes))), cmd.Name)
}

func (md *Metadata) fitness(v *meta.View, node string) place.State {
	l, live := v.Lease(node)
	switch {
	case !live && node != md.o.Node && !md.peers.up(node):
		return place.Down
	case md.peers.DiskFull(node):
		return place.DiskFull
	case !live || l.Draining: // a node that is up without a lease is starting or stopping
		return place.Draining
	}
	return place.Serving
}

// loads counts the replicas of each node, incrementally from view to view.
type loads struct {
	mu   sync.Mutex
	view *meta.View
	held map[string]int
}

// get returns a copy of the counts in a view.
func (l *loads) get(v *meta.View) map[string]int {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.view == nil {
		l.view = &meta.View{}
		l.held = map[string]int{}
	}
	_ = meta.EachChange(l.view, v, func(was, is *wire.Table) error { // f returns no errors
		l.add(was, -1)
		l.add(is, 1)
		return nil
	})
	l.view = v
	return maps.Clone(l.held)
}

func (l *loads) add(t *wire.Table, n int) {
	if t != nil {
		for _, r := range t.Replicas {
			l.held[r.Node] += n
		}
	}
}
