package metrics

import (
	"cmp"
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
	"tidal/node/internal/disk/space"
	"tidal/node/internal/disk/store"
	"tidal/node/internal/front/server"
	"tidal/node/internal/observe/overview"
	"tidal/node/internal/placement/owner"
	"tidal/node/internal/raft/rafthost"
	"tidal/node/internal/rows/router"
	"tidal/node/internal/rows/traffic"
	"tidal/node/internal/sys/pace"
	"tidal/node/internal/sys/quota"
	"tidal/node/internal/sys/watchdog"
)

// Meters holds the node's metrics. It is safe for concurrent use.
type Meters struct {
	registry  *prometheus.Registry
	answers   *prometheus.CounterVec
	requests  *prometheus.HistogramVec
	refused   *prometheus.CounterVec
	limited   *prometheus.CounterVec
	leaders   prometheus.Counter
	events    *prometheus.CounterVec
	differ    prometheus.Counter
	longest   atomic.Int64 // duration of the slowest row request, in nanoseconds
	durations map[api.Op]prometheus.Observer
}

// New returns the meters that count what happens. Register adds those that are read from the node's parts.
func New(version string) *Meters {
	m := &Meters{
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
		limited: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "tidal_requests_limited_total", Help: "Attempts of row requests that entered here and that a limit of their table refused, by code.",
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
	for _, code := range router.RefusalCodes() {
		m.refused.WithLabelValues(string(code))
	}
	m.limited.WithLabelValues(string(api.CodeTooMany))
	m.limited.WithLabelValues(string(api.CodeTableFull))
	m.registry.MustRegister(
		m.answers, m.requests, m.refused, m.limited, m.leaders, m.events, m.differ,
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

// boolValue converts a condition to a gauge's value.
func boolValue(b bool) float64 {
	if b {
		return 1
	}
	return 0
}

// Handler serves only the Prometheus text format. OpenMetrics drops _total from a counter's family
// name, which then collides with the Go collector's gauge go_memstats_alloc_bytes, and strict
// parsers reject the whole response.
func (m *Meters) Handler() http.Handler {
	return promhttp.HandlerFor(m.registry, promhttp.HandlerOpts{})
}

// Request counts a row request that a client sent to this node.
func (m *Meters) Request(e router.Event) {
	if o := m.durations[e.Op]; o != nil {
		o.Observe(e.Took.Seconds())
	}
	for old := m.longest.Load(); int64(e.Took) > old && !m.longest.CompareAndSwap(old, int64(e.Took)); {
		old = m.longest.Load()
	}
	if e.Limited {
		m.limited.WithLabelValues(string(e.Code)).Inc()
	} else if slices.Contains(router.RefusalCodes(), e.Code) {
		m.refused.WithLabelValues(string(e.Code)).Inc()
	}
}

// Answer counts an HTTP request.
func (m *Meters) Answer(e server.Event) {
	m.answers.WithLabelValues(e.Route, e.Method, strconv.Itoa(e.Status)).Inc()
}

// Group counts leader changes.
func (m *Meters) Group(e rafthost.Event) {
	if e.State.Lead != 0 && e.State.Lead != e.Was.Lead {
		m.leaders.Inc()
	}
}

// Event counts an event that the node has emitted.
func (m *Meters) Event(kind api.EventKind) { m.events.WithLabelValues(string(kind)).Inc() }

// Differ counts replicas that a comparison found to differ.
func (m *Meters) Differ(replicas int) { m.differ.Add(float64(replicas)) }

// Sources are the parts of a node that each scrape reads.
type Sources struct {
	Cluster        *cluster.Cluster
	Overview       *overview.Overview
	Survey         *overview.Survey
	Tables         *owner.Tables
	Server         *server.Server
	Router         *router.Router
	Traffic        *traffic.Table
	Host           *rafthost.Host
	Outbox         *rafthost.Outbox
	Receiver       *rafthost.Receiver
	SnapshotPace   *pace.Limiter
	DB             *store.DB
	Space          *space.Monitor
	Watchdog       *watchdog.Watchdog
	Reasons        func() []api.Reason // that the node is not ready
	MaxConnections int
	Budgets        *quota.Meter
}

// Register adds the metrics of the sources, and those of parts that define their own. It is called once.
func (m *Meters) Register(s Sources, own ...prometheus.Collector) {
	m.registry.MustRegister(newClusterMeters(s.Cluster.View, s.Overview, s.Survey))
	m.registry.MustRegister(slices.Concat(
		own, memberMeters(s.Cluster, s.Reasons), frontMeters(s.Server, s.Router, s.Traffic, s.MaxConnections), raftMeters(s.Host, s.DB, s.Watchdog),
		snapshotMeters(s.Outbox, s.Receiver, s.SnapshotPace), tableMeters(s.Tables), spaceMeters(s.Space), scaleMeters(s.Cluster.View),
		budgetMeters(s.Budgets),
	)...)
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
func frontMeters(s *server.Server, r *router.Router, t *traffic.Table, maxConnections int) []prometheus.Collector {
	return []prometheus.Collector{
		gaugeFunc("tidal_connections", "Open connections of clients and operators.", func() float64 { return float64(s.Connections()) }),
		gaugeFunc("tidal_connections_limit", "Client connections that the limit of open files allows.", func() float64 { return float64(maxConnections) }),
		prometheus.NewCounterFunc(prometheus.CounterOpts{Name: "tidal_connections_shed_total", Help: "Client connections closed or refused at the limit."},
			func() float64 { return float64(s.ConnectionsShed()) }),
		gaugeFunc("tidal_body_bytes", "Bytes of the bodies that clients send or read now.", func() float64 { return float64(s.Bodies()) }),
		gaugeFunc("tidal_unsent_bytes", "Bytes that large answers and watch events hold until they are sent.", func() float64 { return float64(s.Answers().Bytes) }),
		gaugeFunc("tidal_waiting_answers", "Answers that wait for memory or for a processor.", func() float64 { return float64(s.Answers().Waiting) }),
		prometheus.NewCounterFunc(prometheus.CounterOpts{Name: "tidal_slow_clients_disconnected_total", Help: "Connections closed because they held memory that other answers waited for."},
			func() float64 { return float64(s.Answers().Disconnected) }),
		gaugeFunc("tidal_waiting_bytes", "Bytes of the requests that wait here for an owner.", func() float64 { return float64(r.Waiting()) }),
		prometheus.NewCounterFunc(prometheus.CounterOpts{Name: "tidal_slow_requests_total", Help: "Row requests that entered here and took longer than log.slow_request."},
			func() float64 { return float64(t.SlowRequests()) }),
	}
}

// budgetMeters returns the counts of each budget.
func budgetMeters(m *quota.Meter) []prometheus.Collector {
	var meters []prometheus.Collector
	for budget := range quota.Budgets {
		options := func(outcome string) prometheus.CounterOpts {
			return prometheus.CounterOpts{
				Name: "tidal_budget_requests_total", Help: "Attempts of requests that a budget of this node has delayed or refused.",
				ConstLabels: prometheus.Labels{"budget": budget.String(), "outcome": outcome},
			}
		}
		delayed := prometheus.NewCounterFunc(options("delayed"), func() float64 {
			count, _ := m.Counts(budget)
			return float64(count)
		})
		refused := prometheus.NewCounterFunc(options("refused"), func() float64 {
			_, count := m.Counts(budget)
			return float64(count)
		})
		meters = append(meters, delayed, refused)
	}
	return meters
}

// raftMeters returns the metrics of the raft loop and its storage.
func raftMeters(host *rafthost.Host, db *store.DB, dog *watchdog.Watchdog) []prometheus.Collector {
	return []prometheus.Collector{
		gaugeFunc("tidal_raft_log_bytes", "Bytes that the logs of all groups take on the disk, roughly.", func() float64 { return float64(host.LogBytes()) }),
		gaugeFunc("tidal_raft_groups_awake", "Raft groups on this node that are not quiet.", func() float64 { return float64(host.Awake()) }),
		gaugeFunc("tidal_disk_load", "How far the database is behind its disk: 0 not, 1 no more writes are taken, 2 the raft loop waits.",
			func() float64 { return float64(max(db.Load()-store.LoadBusy, 0)) }),
		gaugeFunc("tidal_raft_stalled_seconds", "Duration of the raft loop's current stall; 0 without one.", func() float64 {
			if stalledFor, stalled := dog.Stall(); stalled {
				return stalledFor.Seconds()
			}
			return 0
		}),
		prometheus.NewCounterFunc(prometheus.CounterOpts{Name: "tidal_raft_stalls_total", Help: "Stalls of the raft loop."},
			func() float64 { return float64(dog.Stalls()) }),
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
