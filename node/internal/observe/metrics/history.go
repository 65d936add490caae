package metrics

import (
	"github.com/prometheus/client_golang/prometheus"

	"tidal/node/api"
)

// historyMeter is one figure over all history tables of a node. No label names a table, so the number of series is fixed.
type historyMeter struct {
	desc *prometheus.Desc
	add  func(total int64, a api.TableActivity) int64
}

func historyMeters() []historyMeter {
	meter := func(name, help string, add func(int64, api.TableActivity) int64) historyMeter {
		return historyMeter{prometheus.NewDesc(name, help, nil, nil), add}
	}
	return []historyMeter{
		meter("tidal_watches", "Watches that this node serves.",
			func(n int64, a api.TableActivity) int64 { return n + a.Watches }),
		meter("tidal_watch_lag_revisions", "Revisions that the slowest watch on this node is behind.",
			func(n int64, a api.TableActivity) int64 { return max(n, a.WatchLag) }),
		meter("tidal_history_revisions", "Most revisions that a table owned here keeps since its last compaction.",
			func(n int64, a api.TableActivity) int64 { return max(n, a.Revision-a.Compacted) }),
		meter("tidal_table_leases", "Leases of the tables that this node owns.",
			func(n int64, a api.TableActivity) int64 { return n + a.Leases }),
		meter("tidal_table_leases_max", "Most leases of one table that this node owns.",
			func(n int64, a api.TableActivity) int64 { return max(n, a.Leases) }),
		meter("tidal_locks_held", "Held locks and elections of the tables that this node owns.",
			func(n int64, a api.TableActivity) int64 { return n + a.Locks }),
		meter("tidal_lock_waiters", "Contenders that wait for those locks.",
			func(n int64, a api.TableActivity) int64 { return n + a.Waiters }),
		meter("tidal_tables_closed", "Tables owned here that an unfinished restore or import has closed to clients.",
			func(n int64, a api.TableActivity) int64 { return n + int64(boolValue(a.Closed)) }),
	}
}

func (m historyMeter) metric(tables map[api.TableID]api.TableActivity) prometheus.Metric {
	var total int64
	for _, a := range tables {
		total = m.add(total, a)
	}
	return prometheus.MustNewConstMetric(m.desc, prometheus.GaugeValue, float64(total))
}
