package node

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"

	"github.com/prometheus/client_golang/prometheus"

	"tidal/node/api"
	"tidal/node/internal/pace"
	"tidal/node/internal/peer"
	"tidal/node/internal/rafthost"
	"tidal/node/internal/raftwire"
	"tidal/node/internal/wire"
)

// stagingFolder holds incoming snapshots, inside the data directory. Its contents are obsolete after a restart.
const stagingFolder = "staging"

// buildSnapshots creates the sender and the receiver of snapshots.
func (n *node) buildSnapshots() (err error) {
	n.pace = pace.New(n.o.Limits.SnapshotRate)
	n.outbox = rafthost.NewOutbox(rafthost.OutboxOptions{
		DB: n.db, Carrier: n.sendSnapshot, Pace: n.pace.Wait, Log: n.log,
		Resumable: func() bool { return n.cluster.View().Level >= raftwire.ResumableLevel },
	})
	n.receiver, err = rafthost.NewReceiver(rafthost.ReceiverOptions{
		DB: n.db, Dir: filepath.Join(n.o.Config.Node.Data, stagingFolder), Log: n.log,
		Room: n.admitSnapshot, Pace: n.pace.Wait,
	})
	return err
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
		return &api.Error{Code: api.CodeForbidden, Message: "node " + node + " or this one does not belong to a cluster yet"}
	}
	return n.receiver.Receive(ctx, node, n.host, in)
}

// snapshotMeters returns the metrics of sent and received snapshots.
func snapshotMeters(outbox *rafthost.Outbox, receiver *rafthost.Receiver, limiter *pace.Limiter) []prometheus.Collector {
	counter := func(name, help string, f func() uint64) prometheus.Collector {
		return prometheus.NewCounterFunc(prometheus.CounterOpts{Name: name, Help: help}, func() float64 { return float64(f()) })
	}
	sent := func(which int) func() uint64 {
		return func() uint64 {
			taken, failed, bytes := outbox.Sent()
			return [...]uint64{taken, failed, bytes}[which]
		}
	}
	return []prometheus.Collector{
		counter("tidal_snapshots_sent_total", "Snapshots that this node sent and a replica took.", sent(0)),
		counter("tidal_snapshots_failed_total", "Snapshots that this node had to send and no replica took.", sent(1)),
		counter("tidal_snapshot_sent_bytes_total", "Bytes of snapshots that this node sent.", sent(2)),
		counter("tidal_snapshots_received_total", "Snapshots that became the state of replicas here.", receiver.Taken),
		counter("tidal_snapshots_resumed_total", "Times that a snapshot from this node continued on a new connection.", outbox.Resumed),
		prometheus.NewGaugeFunc(prometheus.GaugeOpts{
			Name: "tidal_snapshot_rate_limit_bytes", Help: "Bytes a second that this node allows for snapshots; 0 while it copies none.",
		}, func() float64 { return float64(limiter.Rate()) }),
		prometheus.NewGaugeFunc(prometheus.GaugeOpts{
			Name: "tidal_snapshots_waiting", Help: "Snapshots that this node sends, or that wait for their turn.",
		}, func() float64 { return float64(outbox.Waiting()) }),
	}
}
