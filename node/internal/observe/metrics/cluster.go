package metrics

import (
	"context"

	"github.com/prometheus/client_golang/prometheus"

	"tidal/node/api"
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
