package registry

import "github.com/prometheus/client_golang/prometheus"

// meters collects the metrics of automatic certificates, if the cluster has them.
type meters struct {
	service                   *Service
	issuers, failing, unsaved *prometheus.Desc
}

// Collector returns the metrics of the service.
func (s *Service) Collector() prometheus.Collector {
	return &meters{
		service: s,
		issuers: prometheus.NewDesc("tidal_cert_issuers", "Members that may sign automatic certificates.", nil, nil),
		failing: prometheus.NewDesc("tidal_cert_renewal_failing", "1 if the last renewal of the node's automatic certificate has failed.", nil, nil),
		unsaved: prometheus.NewDesc("tidal_cert_unsaved", "1 if the node's automatic certificate is only in memory.", nil, nil),
	}
}

// Describe implements prometheus.Collector.
func (m *meters) Describe(out chan<- *prometheus.Desc) {
	out <- m.issuers
	out <- m.failing
	out <- m.unsaved
}

// Collect implements prometheus.Collector.
func (m *meters) Collect(out chan<- prometheus.Metric) {
	status := m.service.Status()
	if status == nil {
		return
	}
	out <- prometheus.MustNewConstMetric(m.issuers, prometheus.GaugeValue, float64(status.Issuers))
	out <- prometheus.MustNewConstMetric(m.failing, prometheus.GaugeValue, float64(min(len(status.Problem), 1)))
	out <- prometheus.MustNewConstMetric(m.unsaved, prometheus.GaugeValue, float64(min(len(status.Unsaved), 1)))
}
