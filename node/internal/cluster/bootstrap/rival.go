package bootstrap

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"tidal/node/api"
	"tidal/node/internal/format/wire"
	"tidal/node/kit/sleep"
)

// Founders that the old cluster cannot reach in listenTime do form a second cluster. They notice when
// its calls arrive later. A call alone proves little: it may come from a forgotten node of a cluster
// that is long gone. So the founder calls back, and the other side answers with the code conflict only
// if its cluster has a metadata leader and counts the founder as a member.

// rivalPause is the minimum time between two calls back.
const rivalPause = 250 * time.Millisecond

// handshakeRefusal is the error of a call whose hello the remote has refused.
type handshakeRefusal interface {
	error
	Verdict() *api.Error
}

// SuspectRival schedules a call back to a node of another cluster with this name. It does not block.
func (bs *Bootstrap) SuspectRival(remote *wire.Hello) {
	select {
	case bs.suspects <- *remote:
	default: // it will call again
	}
}

// AwaitRival returns the reason that this node must stop serving, once a working cluster of the same
// name claims it as a member. It returns nil when ctx ends.
func (bs *Bootstrap) AwaitRival(ctx context.Context) *api.Error {
	for {
		select {
		case <-ctx.Done():
			return nil
		case h := <-bs.suspects:
			if bs.isClaimedBy(ctx, h.Address) {
				return bs.secondCluster(&h)
			}
		}
		sleep.For(ctx, rivalPause)
	}
}

func (bs *Bootstrap) isClaimedBy(ctx context.Context, url string) bool {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	_, _, err := bs.o.Net.CallAddress(ctx, url, 0, nil)
	refusal, refused := errors.AsType[handshakeRefusal](err)
	return refused && refusal.Verdict().Code == api.CodeConflict
}

func (bs *Bootstrap) secondCluster(rival *wire.Hello) *api.Error {
	node := bs.o.Node
	return &api.Error{
		Code: api.CodeWrongDisk,
		Message: fmt.Sprintf("node %s has founded a second cluster %s, with id %s, and has stopped serving: the cluster with id %s runs at %s and counts node %s as a member",
			node, bs.o.Name, bs.Formation().ClusterID, rival.ClusterID, rival.Address, node),
		Hint: fmt.Sprintf("stop node %s, move its data directory aside, run `tidal node replace %s` at that cluster, and start the node again; "+
			"to keep this cluster instead, stop the nodes of the other and restart this node", node, node),
	}
}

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
