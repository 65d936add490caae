package bootstrap

import (
	"context"
	"errors"
	"fmt"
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
