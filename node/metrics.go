package node

import (
	"net/http"
	"slices"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
	"github.com/prometheus/client_golang/prometheus/promhttp"

	"tidal/node/api"
	"tidal/node/internal/cluster"
	"tidal/node/internal/owner"
	"tidal/node/internal/rafthost"
	"tidal/node/internal/router"
	"tidal/node/internal/server"
	"tidal/node/internal/store"
)

// meters holds the node's metrics. A test checks that docs/metrics.md lists them all.
type meters struct {
	registry  *prometheus.Registry
	answers   *prometheus.CounterVec
	requests  *prometheus.HistogramVec
	refused   *prometheus.CounterVec
	leaders   prometheus.Counter
	events    *prometheus.CounterVec
	differ    prometheus.Counter
	longest   atomic.Int64 // duration of the slowest row request, in nanoseconds
	durations map[api.Op]prometheus.Observer
}

func newMeters(version string) *meters {
	m := &meters{
		registry: prometheus.NewRegistry(),
		answers: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "tidal_http_requests_total", Help: "HTTP requests answered, by route, method and status.",
		}, []string{"route", "method", "status"}),
		requests: prometheus.NewHistogramVec(prometheus.HistogramOpts{
			Name: "tidal_request_duration_seconds", Help: "Time of row requests that entered here, waiting for an owner included.",
			Buckets: []float64{.0005, .001, .0025, .005, .01, .025, .05, .1, .25, .5, 1, 2.5, 5, 10},
		}, []string{"op"}),
		refused: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "tidal_requests_refused_total", Help: "Row requests that entered here and were refused, by code: those that planned change must never cause.",
		}, []string{"code"}),
		leaders: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "tidal_raft_leader_changes_total", Help: "Leader changes seen by the raft groups on this node.",
		}),
		events: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "tidal_events_total", Help: "Events that this node emitted, by kind.",
		}, []string{"kind"}),
		differ: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "tidal_replicas_differ_total", Help: "Replicas that comparisons begun at this node found to differ.",
		}),
		durations: map[api.Op]prometheus.Observer{},
	}
	for _, op := range api.Ops() {
		m.durations[op] = m.requests.WithLabelValues(op.String())
	}
	for _, code := range refusalCodes() {
		m.refused.WithLabelValues(string(code))
	}
	m.registry.MustRegister(
		m.answers, m.requests, m.refused, m.leaders, m.events, m.differ,
		collectors.NewGoCollector(), collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}),
		gaugeFunc("tidal_request_longest_seconds", "Longest time of a row request that entered here since the node started.",
			func() float64 { return time.Duration(m.longest.Load()).Seconds() }),
		prometheus.NewGaugeFunc(prometheus.GaugeOpts{
			Name: "tidal_build_info", Help: "1, with the release as a label.",
			ConstLabels: prometheus.Labels{"version": version},
		}, func() float64 { return 1 }),
	)
	return m
}

// refusalCodes returns the codes that a roll's gate counts as refusals.
func refusalCodes() []api.Code {
	return []api.Code{
		api.CodeStaleOwner, api.CodeNoOwner, api.CodeOwnerUnreachable, api.CodeOutcomeUnknown, api.CodeBehind,
		api.CodeTooMany, api.CodeNotReady, api.CodeDiskFull,
	}
}

// boolValue converts a condition to a gauge's value.
func boolValue(b bool) float64 {
	if b {
		return 1
	}
	return 0
}

// handler serves only the Prometheus text format. OpenMetrics drops _total from a counter's family
// name, which then collides with the Go collector's gauge go_memstats_alloc_bytes, and strict
// parsers reject the whole response.
func (m *meters) handler() http.Handler {
	return promhttp.HandlerFor(m.registry, promhttp.HandlerOpts{})
}

// request counts a row request that a client sent to this node.
func (m *meters) request(e router.Event) {
	if o := m.durations[e.Op]; o != nil {
		o.Observe(e.Took.Seconds())
	}
	for old := m.longest.Load(); int64(e.Took) > old && !m.longest.CompareAndSwap(old, int64(e.Took)); {
		old = m.longest.Load()
	}
	if slices.Contains(refusalCodes(), e.Code) {
		m.refused.WithLabelValues(string(e.Code)).Inc()
	}
}

// answer counts an HTTP request.
func (m *meters) answer(e server.Event) {
	m.answers.WithLabelValues(e.Route, e.Method, strconv.Itoa(e.Status)).Inc()
}

// group counts leader changes.
func (m *meters) group(e rafthost.Event) {
	if e.State.Lead != 0 && e.State.Lead != e.Was.Lead {
		m.leaders.Inc()
	}
}

// memberMeters returns the metrics of the node's role in the cluster.
func memberMeters(c *cluster.Cluster, reasons func() []api.Reason) []prometheus.Collector {
	return []prometheus.Collector{
		gaugeFunc("tidal_ready", "1 if the node answers 200 on /health.", func() float64 { return boolValue(len(reasons()) == 0) }),
		gaugeFunc("tidal_draining", "1 while the node hands over what it owns.", func() float64 { return boolValue(c.Draining()) }),
		gaugeFunc("tidal_drain_claimed", "1 while a claim keeps the node from owning tables.", func() float64 { return boolValue(c.Drain.Claim() != nil) }),
		gaugeFunc("tidal_tables_owned", "Tables that this node owns.", func() float64 { return float64(c.Placement.Owned()) }),
		gaugeFunc("tidal_leases", "Live leases in the cluster, as this node sees it.", func() float64 { return float64(len(c.View().Leases)) }),
	}
}

// frontMeters returns the metrics of connections and of requests in flight.
func frontMeters(s *server.Server, r *router.Router, files descriptors) []prometheus.Collector {
	return []prometheus.Collector{
		gaugeFunc("tidal_connections", "Open connections of clients and operators.", func() float64 { return float64(s.Connections()) }),
		gaugeFunc("tidal_connections_limit", "Client connections that the limit of open files allows.", func() float64 { return float64(files.connections) }),
		prometheus.NewCounterFunc(prometheus.CounterOpts{Name: "tidal_connections_shed_total", Help: "Client connections closed or refused at the limit."},
			func() float64 { return float64(s.ConnectionsShed()) }),
		gaugeFunc("tidal_body_bytes", "Bytes of the bodies that clients send or read now.", func() float64 { return float64(s.Bodies()) }),
		gaugeFunc("tidal_waiting_bytes", "Bytes of the requests that wait here for an owner.", func() float64 { return float64(r.Waiting()) }),
	}
}

// raftMeters returns the metrics of the raft loop and its storage.
func raftMeters(host *rafthost.Host, db *store.DB, dog *watchdog) []prometheus.Collector {
	return []prometheus.Collector{
		gaugeFunc("tidal_raft_log_bytes", "Bytes that the logs of all groups take on the disk, roughly.", func() float64 { return float64(host.LogBytes()) }),
		gaugeFunc("tidal_raft_groups_awake", "Raft groups on this node that are not quiet.", func() float64 { return float64(host.Awake()) }),
		gaugeFunc("tidal_disk_load", "How far the database is behind its disk: 0 not, 1 no more writes are taken, 2 the raft loop waits.",
			func() float64 { return float64(max(db.Load()-store.LoadBusy, 0)) }),
		gaugeFunc("tidal_raft_stalled_seconds", "Duration of the raft loop's current stall; 0 without one.", func() float64 {
			if stalledFor, stalled := dog.stall(); stalled {
				return stalledFor.Seconds()
			}
			return 0
		}),
		prometheus.NewCounterFunc(prometheus.CounterOpts{Name: "tidal_raft_stalls_total", Help: "Stalls of the raft loop."},
			func() float64 { return float64(dog.count.Load()) }),
		prometheus.NewCounterFunc(prometheus.CounterOpts{Name: "tidal_raft_passes_total", Help: "Passes of the raft loop."},
			func() float64 { return float64(host.Passes()) }),
	}
}

// tableMeters returns the metrics of local replicas and their dedup caches.
func tableMeters(tables *owner.Tables) []prometheus.Collector {
	return []prometheus.Collector{
		gaugeFunc("tidal_tables", "Replicas of tables on this node.", func() float64 { return float64(tables.Len()) }),
		gaugeFunc("tidal_answers_bytes", "Memory used by the dedup caches of all replicas on this node.",
			func() float64 { return float64(tables.Remembered(false) + tables.Remembered(true)) }),
		gaugeFunc("tidal_replicas_fenced", "Replicas here that differ from most others and serve nothing.",
			func() float64 { return float64(len(tables.Quarantined())) }),
	}
}

func gaugeFunc(name, help string, f func() float64) prometheus.Collector {
	return prometheus.NewGaugeFunc(prometheus.GaugeOpts{Name: name, Help: help}, f)
}
