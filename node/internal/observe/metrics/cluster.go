package metrics

import (
	"context"

	"github.com/prometheus/client_golang/prometheus"

	"tidal/node/api"
	"tidal/node/internal/format/wire"
	"tidal/node/internal/observe/overview"
	"tidal/node/internal/state/meta"
	"tidal/node/rules/finding"
)

// clusterMeters describe the whole cluster as this node sees it, and from the same sample its own history tables.
type clusterMeters struct {
	view     func() *meta.View
	overview *overview.Overview
	survey   *overview.Survey

	tables, lag, atRisk, fullest, findings *prometheus.Desc
	history                                []historyMeter
}

func newClusterMeters(view func() *meta.View, ov *overview.Overview, survey *overview.Survey) *clusterMeters {
	return &clusterMeters{
		view: view, overview: ov, survey: survey, history: historyMeters(),
		tables:   prometheus.NewDesc("tidal_cluster_tables", "Tables of the cluster by state, as this node sees them.", []string{"state"}, nil),
		lag:      prometheus.NewDesc("tidal_cluster_lag_entries", "Log entries that the slowest live replica is behind its owner.", nil, nil),
		atRisk:   prometheus.NewDesc("tidal_cluster_tables_at_risk", "Tables that have lost a voter and cannot lose another.", nil, nil),
		findings: prometheus.NewDesc("tidal_cluster_findings", "Findings of `tidal status` by kind, as this node sees them.", []string{"kind"}, nil),
		fullest:  prometheus.NewDesc("tidal_table_size_limit_ratio", "Highest share of its size limit that a table owned here uses; 1 or more if one refuses puts.", nil, nil),
	}
}

// Describe implements prometheus.Collector.
func (m *clusterMeters) Describe(out chan<- *prometheus.Desc) {
	out <- m.tables
	out <- m.lag
	out <- m.atRisk
	out <- m.fullest
	out <- m.findings
	for _, h := range m.history {
		out <- h.desc
	}
}

// Collect implements prometheus.Collector. A node without metadata reports nothing: its zeros
// would hide the faults that other nodes see.
func (m *clusterMeters) Collect(out chan<- prometheus.Metric) {
	if len(m.view().Members) == 0 {
		return
	}
	ctx := context.Background() //nolint:forbidigo // a collector has no context, and Summary limits its own time
	w := m.overview.Summary(ctx)
	tables := m.overview.LocalActivity(ctx)
	for _, h := range m.history {
		out <- h.metric(tables)
	}
	for _, state := range api.TableStates() {
		out <- prometheus.MustNewConstMetric(m.tables, prometheus.GaugeValue, float64(w.States[state]), string(state))
	}
	findings := m.survey.Findings(ctx, &w)
	for _, kind := range finding.Kinds() {
		count := countOf(findings, func(f api.Finding) bool { return f.Kind == kind })
		out <- prometheus.MustNewConstMetric(m.findings, prometheus.GaugeValue, count, kind)
	}
	var lag, atRisk float64
	if w.MaxLag != nil {
		lag = float64(*w.MaxLag)
	}
	if w.Tolerance != nil {
		atRisk = float64(w.Tolerance.AtRisk)
	}
	out <- prometheus.MustNewConstMetric(m.lag, prometheus.GaugeValue, lag)
	out <- prometheus.MustNewConstMetric(m.atRisk, prometheus.GaugeValue, atRisk)
	out <- prometheus.MustNewConstMetric(m.fullest, prometheus.GaugeValue, m.overview.FullestTable(ctx))
}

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

func scaleMeters(view func() *meta.View) []prometheus.Collector {
	members := func(name, help string, match func(wire.Member) bool) prometheus.Collector {
		return prometheus.NewGaugeFunc(prometheus.GaugeOpts{Name: name, Help: help}, func() float64 {
			return countOf(view().Members, match)
		})
	}
	out := []prometheus.Collector{
		members("tidal_members", "Members of the cluster, live or not.", func(wire.Member) bool { return true }),
		members("tidal_members_leaving", "Members that are being removed.", func(m wire.Member) bool { return m.Leaving }),
		members("tidal_meta_voters", "Members that vote on the metadata.", func(m wire.Member) bool { return m.Voter }),
		prometheus.NewGaugeFunc(prometheus.GaugeOpts{Name: "tidal_balancer_enabled", Help: "1 if the balancer is on and the feature level allows it."},
			func() float64 {
				v := view()
				return boolValue(v.Level >= wire.LevelScale && !v.Balancing.Off)
			}),
	}
	for reason := range wire.ReasonLoad + 1 {
		out = append(out, prometheus.NewGaugeFunc(prometheus.GaugeOpts{
			Name: "tidal_tables_moving", Help: "Tables of the cluster whose replicas are moving, by reason.",
			ConstLabels: prometheus.Labels{"reason": string(reason.Public())},
		}, func() float64 {
			return countOf(view().Tables, func(t *wire.Table) bool { return t.Reason == reason && t.Moving() })
		}))
	}
	return out
}

func countOf[T any](all []T, match func(T) bool) (n float64) {
	for _, x := range all {
		n += boolValue(match(x))
	}
	return n
}
