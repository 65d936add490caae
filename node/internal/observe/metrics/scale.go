package metrics

import (
	"github.com/prometheus/client_golang/prometheus"

	"tidal/node/internal/format/wire"
	"tidal/node/internal/state/meta"
)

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
