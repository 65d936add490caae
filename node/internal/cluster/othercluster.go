package cluster

import (
	"context"
	"fmt"
	"slices"

	"tidal/node/api"
	"tidal/node/internal/format/apierr"
	"tidal/node/internal/format/wire"
)

// refuseOtherCluster returns the refusal of a node whose cluster has this name and another id. The
// code tells the remote what to do: wrong-disk fences it, and conflict says that a working cluster
// counts it as a member.
func (gt *Gate) refuseOtherCluster(remote *wire.Hello, own *wire.Formation) *api.Error {
	node := remote.Incarnation.Node
	if wire.RecoveredFrom(own.ClusterID, remote.ClusterID) {
		return &api.Error{
			Code:    api.CodeWrongDisk,
			Message: fmt.Sprintf("node %s belongs to cluster id %s, which `tidal cluster recover` has replaced by %s", node, remote.ClusterID, own.ClusterID),
			Hint: "stop it and move its data directory aside, which may hold writes that the recovery lost; " +
				"then start it with an empty one and cluster.join",
		}
	}
	why := apierr.Forbidden("node %s belongs to cluster id %s, node %s to %s, both named %q: one of the two data directories is another cluster's",
		node, remote.ClusterID, gt.o.Node, own.ClusterID, gt.o.Name)
	_, member := gt.roster.member(node)
	// A cluster that has admitted nodes was not founded by accident.
	grown := slices.ContainsFunc(gt.roster.members(), func(m wire.Member) bool { return m.Replica != own.Replica(m.Node) })
	switch {
	case member && gt.metadata.Follows():
		why.Code = api.CodeConflict
	case !member && !grown:
		gt.boot.SuspectRival(remote)
	}
	return why
}

// yieldToRival stops this run from serving once a working cluster of the same name calls the node.
// The disk gets no fence: only an operator can tell which cluster to keep.
func (gt *Gate) yieldToRival(ctx context.Context) error {
	if why := gt.boot.AwaitRival(ctx); why != nil {
		gt.lease.fenced.Store(why)
		gt.o.Log.ErrorContext(ctx, "this node has founded a second cluster and stops serving", "reason", why.Message, "hint", why.Hint)
		gt.lease.setLease(leaseState{why: why.Error()})
	}
	return nil
}
