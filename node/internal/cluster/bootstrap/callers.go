package bootstrap

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"tidal/node/api"
	"tidal/node/internal/format/wire"
)

// A member list says nothing about the nodes that joined or left since it was written. So founders
// with empty disks can agree on a new cluster while the old one still counts them as members. That
// cluster keeps dialling them, and its calls are the evidence against the list.

const (
	// listenTime is the time for which all founders must have been reachable before they form a
	// cluster. Members redial a missing peer at least once a second.
	listenTime = 1500 * time.Millisecond
	maxCallers = 64
)

// NoteCaller records the hello of a node that belongs to a cluster of this name, while this node
// belongs to none.
func (bs *Bootstrap) NoteCaller(remote *wire.Hello) {
	bs.mu.Lock()
	defer bs.mu.Unlock()
	node := remote.Incarnation.Node
	if _, known := bs.mu.callers[node]; known || len(bs.mu.callers) < maxCallers {
		bs.mu.callers[node] = *remote
	}
}

// callers returns the recorded hellos, sorted by node.
func (bs *Bootstrap) callers() []wire.Hello {
	bs.mu.Lock()
	defer bs.mu.Unlock()
	return slices.SortedFunc(maps.Values(bs.mu.callers), func(a, b wire.Hello) int { return a.Incarnation.Compare(b.Incarnation) })
}

// outgrown returns the reason that the member list must found no cluster, or "". A listed caller is
// no such reason: it refuses the probe itself for as long as it belongs to a cluster.
func (bs *Bootstrap) outgrown() string {
	for _, h := range bs.callers() {
		if _, listed := bs.o.Members[h.Incarnation.Node]; !listed {
			return fmt.Sprintf("cluster %s exists already, with id %s: its member %s has called node %s, which therefore founds no second one",
				bs.o.Name, h.ClusterID, h.Incarnation.Node, bs.o.Node)
		}
	}
	return ""
}

// agreement tracks the time for which the same runs of all founders have agreed to form a cluster.
type agreement struct {
	founders map[string]api.Incarnation
	since    time.Time
}

// lasted records that the probed founders agree, and returns for how long they have.
func (a *agreement) lasted(found map[string]probeResult, now time.Time) time.Duration {
	founders := map[string]api.Incarnation{}
	for id, p := range found {
		founders[id] = p.hello.Incarnation
	}
	if !maps.Equal(founders, a.founders) {
		a.founders = founders
		a.since = now
	}
	return now.Sub(a.since)
}
