package latency

import (
	"math/bits"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"tidal/node/api"
	"tidal/node/internal/sys/recent"
)

const (
	slot          = 30 * time.Second
	firstDoubling = 7 // api.Latency.Doublings begins below 2^7 µs
)

// Meters holds the durations since the start for Prometheus, and those of the last minute for the status. It is safe for
// concurrent use.
type Meters struct {
	syncs prometheus.Histogram
	trips *prometheus.HistogramVec

	mu          sync.Mutex
	recentSyncs window
	recentTrips map[string]*window
}

type window struct {
	recent.Window[recent.Histogram]
}

// New returns empty meters.
func New() *Meters {
	buckets := []float64{.00025, .0005, .001, .0025, .005, .01, .025, .05, .1, .25, .5, 1, 2.5, 5}
	return &Meters{
		syncs: prometheus.NewHistogram(prometheus.HistogramOpts{
			Name: "tidal_disk_sync_duration_seconds", Help: "Time of the syncs of the write-ahead log.", Buckets: buckets,
		}),
		trips: prometheus.NewHistogramVec(prometheus.HistogramOpts{
			Name: "tidal_peer_round_trip_seconds", Help: "Time from a ping on the raft connection to a peer until its answer.", Buckets: buckets,
		}, []string{"peer"}),
		recentTrips: map[string]*window{},
	}
}

// Synced counts a sync of the write-ahead log.
func (m *Meters) Synced(took time.Duration) {
	m.syncs.Observe(took.Seconds())
	m.mu.Lock()
	defer m.mu.Unlock()
	m.recentSyncs.add(took)
}

// RoundTrip counts a round trip to a peer.
func (m *Meters) RoundTrip(peer string, took time.Duration) {
	m.trips.WithLabelValues(peer).Observe(took.Seconds())
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.recentTrips[peer] == nil {
		m.recentTrips[peer] = &window{}
	}
	m.recentTrips[peer].add(took)
}

// Recent returns the syncs, or nil without any, and the round trips by peer.
func (m *Meters) Recent() (syncs *api.Latency, trips map[string]api.Latency) {
	m.mu.Lock()
	defer m.mu.Unlock()
	trips = map[string]api.Latency{}
	for peer, w := range m.recentTrips {
		if l := w.summary(); l != nil {
			trips[peer] = *l
		}
	}
	return m.recentSyncs.summary(), trips
}

// Describe implements prometheus.Collector.
func (m *Meters) Describe(out chan<- *prometheus.Desc) {
	m.syncs.Describe(out)
	m.trips.Describe(out)
}

// Collect implements prometheus.Collector.
func (m *Meters) Collect(out chan<- prometheus.Metric) {
	m.syncs.Collect(out)
	m.trips.Collect(out)
}

func (w *window) add(took time.Duration) {
	w.Advance(time.Now(), slot)
	w.Current.Add(took)
}

func (w *window) summary() *api.Latency {
	w.Advance(time.Now(), slot)
	var both recent.Histogram
	both.Merge(&w.Current)
	both.Merge(&w.Previous)
	counts := both.Counts()
	if counts.Answered == 0 {
		return nil
	}
	l := &api.Latency{P50Micros: counts.Quantile(0.5), P99Micros: counts.Quantile(0.99), LongestMicros: counts.LongestMicros}
	for _, b := range counts.Buckets {
		doubling := max(bits.Len64(uint64(api.BucketEnd(b.Bucket)-1))-firstDoubling, 0)
		for len(l.Doublings) <= doubling {
			l.Doublings = append(l.Doublings, 0)
		}
		l.Doublings[doubling] += b.Count
	}
	return l
}
