package health

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"strings"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"

	"tidal/node/backup/archive"
	"tidal/node/kit/fault"
)

const metricsTimeout = 10 * time.Second

// ServeMetrics serves an archiver's health until stop is called.
func ServeMetrics(ctx context.Context, address string, health func() archive.Health) (stop func(), _ error) {
	l, err := new(net.ListenConfig).Listen(ctx, "tcp", address)
	if err != nil {
		return nil, fault.WithHint(fault.WithCode(fault.Config, fmt.Errorf("--metrics-listen: %w", err)), "give a free HOST:PORT, as 127.0.0.1:9434")
	}
	routes := http.NewServeMux()
	routes.Handle("GET /metrics", promhttp.HandlerFor(archiveMetrics(health), promhttp.HandlerOpts{}))
	routes.HandleFunc("GET /health", func(w http.ResponseWriter, _ *http.Request) {
		if health().Base.IsZero() {
			http.Error(w, "the first base is not stored yet", http.StatusServiceUnavailable)
		}
	})
	server := &http.Server{Handler: routes, ReadTimeout: metricsTimeout, ReadHeaderTimeout: metricsTimeout, WriteTimeout: metricsTimeout}
	var serving sync.WaitGroup
	serving.Go(func() { _ = server.Serve(l) }) // if it ends early, the alert about the missing metric fires
	return func() {
		_ = server.Close() // the process ends
		serving.Wait()
	}, nil
}

func archiveMetrics(health func() archive.Health) *prometheus.Registry {
	r := prometheus.NewRegistry()
	gauge := func(name, help string, value func() float64) {
		r.MustRegister(prometheus.NewGaugeFunc(prometheus.GaugeOpts{Name: name, Help: help}, value))
	}
	counter := func(name, help string, value func() float64) {
		r.MustRegister(prometheus.NewCounterFunc(prometheus.CounterOpts{Name: name, Help: help}, value))
	}

	gauge("tidal_archive_stored_timestamp_seconds", "Time up to which the archive has the writes of all tables; 0 before the first segment.",
		func() float64 { return unixSeconds(health().Stored) })
	gauge("tidal_archive_healthy", "0 if a restore would fail or the archiver needs help, whatever the archive's age, and otherwise 1.", func() float64 {
		if health().Fault != "" {
			return 0
		}
		return 1
	})
	problem := prometheus.NewDesc("tidal_archive_problem_info", "The table that is furthest behind, the cause, and the archive's fault; each may be empty.",
		[]string{"table", "cause", "fault"}, nil)
	r.MustRegister(prometheus.CollectorFunc(func(out chan<- prometheus.Metric) {
		h := health()
		out <- prometheus.MustNewConstMetric(problem, prometheus.GaugeValue, 1, h.Table, strings.ToValidUTF8(h.Cause, "?"), strings.ToValidUTF8(h.Fault, "?"))
	}))
	gauge("tidal_archive_base_timestamp_seconds", "Time at which the last stored base began; 0 before the first.",
		func() float64 { return unixSeconds(health().Base) })
	gauge("tidal_archive_tables_behind", "Tables that are behind in the last stored segment.", func() float64 { return float64(health().TablesBehind) })
	gauge("tidal_archive_losses", "Vanished runs, and times that the cluster went back, that nobody has acknowledged.",
		func() float64 { return float64(health().Losses) })
	counter("tidal_archive_gaps_total", "Times at which a table's changes were compacted before they were stored.", func() float64 { return float64(health().Gaps) })
	counter("tidal_archive_failures_total", "Failed attempts at a segment, a copy or a base.", func() float64 { return float64(health().Failures) })
	return r
}

func unixSeconds(t time.Time) float64 {
	if t.IsZero() {
		return 0
	}
	return float64(t.UnixMilli()) / 1000
}
