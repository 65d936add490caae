package node

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"

	"tidal/node/api"
	"tidal/node/internal/disk/space"
	"tidal/node/internal/disk/store"
	"tidal/node/internal/format/apierr"
	"tidal/node/internal/format/raftwire"
	"tidal/node/internal/format/wire"
	"tidal/node/internal/placement/balance"
	"tidal/node/internal/raft/peer"
	"tidal/node/internal/raft/rafthost"
	"tidal/node/internal/sys/pace"
)

// stagingFolder holds incoming snapshots, inside the data directory. Its contents are obsolete
// after a restart.
const stagingFolder = "staging"

// buildSnapshots creates the sender and the receiver of snapshots.
func (n *node) buildSnapshots() (err error) {
	n.outbox = rafthost.NewOutbox(rafthost.OutboxOptions{
		DB:          n.db,
		Carrier:     n.sendSnapshot,
		Pace:        n.snapshotPace.WaitToSend,
		Priority:    n.priorityOfSnapshot,
		IsWithdrawn: n.isReplicaWithdrawn,
		SmallBytes:  rafthost.SmallSnapshotBytes,
		Log:         n.log,
		Resumable:   func() bool { return n.cluster.View().Level >= raftwire.ResumableLevel },
	})
	n.receiver, err = rafthost.NewReceiver(rafthost.ReceiverOptions{
		DB:       n.db,
		Dir:      filepath.Join(n.o.Config.Node.Data, stagingFolder),
		Log:      n.log,
		Room:     n.admitSnapshot,
		Pace:     n.snapshotPace.WaitToReceive,
		Priority: n.priorityOfSnapshot,
	})
	return err
}

// priorityOfSnapshot is the rafthost.Prioritizer of both directions.
func (n *node) priorityOfSnapshot(group, replica uint64) pace.Priority {
	return balance.PriorityOfCopy(n.cluster.View(), api.TableID(group), replica)
}

func (n *node) isReplicaWithdrawn(group, replica uint64) bool {
	return balance.IsWithdrawn(n.cluster.View(), api.TableID(group), replica)
}

// sendSnapshot is the outbox's rafthost.Carrier.
func (n *node) sendSnapshot(ctx context.Context, to string, next func() ([]byte, error), ready func(uint64) error) error {
	err := n.net.Ship(ctx, to, next, ready)
	switch {
	case errors.Is(err, peer.ErrUnreachable) || errors.Is(err, peer.ErrBroken):
		return fmt.Errorf("%w: %w", rafthost.ErrInterrupted, err)
	case api.CodeOf(err) == api.CodeDiskFull:
		return fmt.Errorf("%w: %w", rafthost.ErrNoRoom, err)
	}
	return err
}

// receiveSnapshot handles a snapshot from a peer.
func (n *node) receiveSnapshot(ctx context.Context, from wire.Hello, in *peer.Inbound) error {
	node := from.Incarnation.Node
	if from.ClusterID.IsZero() || !n.cluster.Formed() {
		return apierr.Forbidden("node %s or this one does not belong to a cluster yet", node)
	}
	return n.receiver.Receive(ctx, node, n.host, in)
}

// replicaDisk shows this node's storage to the balancer.
type replicaDisk struct {
	space    *space.Monitor
	db       *store.DB
	receiver *rafthost.Receiver
}

// Room implements scale.Disk.
func (d replicaDisk) Room() int64 { return d.space.Room() }

// Size implements scale.Disk. The log does not count: it does not move with a replica.
func (d replicaDisk) Size(id api.TableID) (int64, error) {
	bytes, err := d.db.DiskUsage(store.GroupKey(uint64(id), store.SubState), store.GroupKey(uint64(id), store.SubBeyond))
	return int64(bytes), err
}

// Receiving implements scale.Disk.
func (d replicaDisk) Receiving(id api.TableID) (float64, bool) {
	return d.receiver.Progress(uint64(id))
}
