package certwatch

import (
	"crypto/x509"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"tidal/pki"
)

// meters collects the metrics of certificates, if there are any. Labels change with the files,
// so each scrape builds the metrics again.
type meters struct {
	certs                                  *Watcher
	ends, taken, failed, since, good, peer *prometheus.Desc
	life, due                              *prometheus.Desc
}

// Collector returns the metrics of the certificates.
func (w *Watcher) Collector() prometheus.Collector {
	d := func(name, help string, labels ...string) *prometheus.Desc {
		return prometheus.NewDesc(name, help, labels, nil)
	}
	return &meters{
		certs:  w,
		ends:   d("tidal_cert_not_after_timestamp_seconds", "Expiry of the node's certificate, its issuers and the trusted roots.", "kind", "serial"),
		taken:  d("tidal_cert_reloads_total", "Sets of certificate files that came into use, the one at the start included."),
		failed: d("tidal_cert_reload_failures_total", "Reloads that found unusable certificate files."),
		since:  d("tidal_cert_reload_success_timestamp_seconds", "When the certificates in use were taken from their files."),
		good:   d("tidal_cert_files_good", "1 if the current certificate files are in use, 0 if they cannot be used."),
		peer:   d("tidal_cert_peer_not_after_timestamp_seconds", "Earliest expiry among the certificates of connected clients and peers; absent without any."),
		life:   d("tidal_cert_lifetime_seconds", "Lifetime of the node's certificate, its issuers and the trusted roots.", "kind", "serial"),
		due:    d("tidal_cert_due_client_not_after_timestamp_seconds", "Expiry of the due certificates of clients that are connected, or were in the last hour.", "identity"),
	}
}

// Describe implements prometheus.Collector.
func (m *meters) Describe(out chan<- *prometheus.Desc) {
	for _, d := range []*prometheus.Desc{m.ends, m.taken, m.failed, m.since, m.good, m.peer, m.life, m.due} {
		out <- d
	}
}

// Collect implements prometheus.Collector.
func (m *meters) Collect(out chan<- prometheus.Metric) {
	k := m.certs.keys
	if k == nil {
		return
	}
	gauge := func(d *prometheus.Desc, v float64, labels ...string) {
		out <- prometheus.MustNewConstMetric(d, prometheus.GaugeValue, v, labels...)
	}
	seen := map[string]bool{}
	end := func(kind string, c *x509.Certificate) {
		if key := kind + pki.Serial(c); !seen[key] {
			seen[key] = true
			gauge(m.ends, seconds(c.NotAfter), kind, pki.Serial(c))
			gauge(m.life, pki.Lifetime(c).Seconds(), kind, pki.Serial(c))
		}
	}
	for i, c := range k.Chain() {
		kind := "leaf"
		if i > 0 {
			kind = "issuer"
		}
		end(kind, c)
	}
	for _, c := range k.Roots() {
		end("root", c)
	}
	loads := k.Loads()
	out <- prometheus.MustNewConstMetric(m.taken, prometheus.CounterValue, float64(loads.Taken))
	out <- prometheus.MustNewConstMetric(m.failed, prometheus.CounterValue, float64(loads.Failed))
	gauge(m.since, seconds(loads.Since))
	good := 0.0
	if loads.Problem == nil {
		good = 1
	}
	gauge(m.good, good)
	for _, h := range m.certs.dueClients(time.Now()) {
		gauge(m.due, seconds(h.NotAfter), h.Identity)
	}
	var first time.Time
	for _, c := range m.certs.Connections() {
		if !c.NotAfter.IsZero() && (first.IsZero() || c.NotAfter.Before(first)) {
			first = c.NotAfter
		}
	}
	if !first.IsZero() {
		gauge(m.peer, seconds(first))
	}
}

func seconds(t time.Time) float64 { return float64(t.UnixMilli()) / 1000 }
