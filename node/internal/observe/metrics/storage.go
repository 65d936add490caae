package metrics

import (
	"cmp"

	"github.com/prometheus/client_golang/prometheus"

	"tidal/node/api"
	"tidal/node/internal/disk/space"
	"tidal/node/internal/raft/rafthost"
	"tidal/node/internal/sys/pace"
)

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
