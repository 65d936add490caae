package bench

import (
	"errors"
	"math"
	"math/bits"
	"sync"
	"time"

	"tidal/node/api"
	"tidal/node/client"
)

// subBuckets is the number of histogram buckets per doubling of the latency.
const (
	subBucketBits = 6
	subBuckets    = 1 << subBucketBits
)

// histogram counts latencies with a precision of 1.6 %. The buckets of api.RequestCounts are
// too coarse for comparing runs (4.4 %), and end at 17 s, which queued requests can exceed.
type histogram struct {
	buckets [(64 - subBucketBits) * subBuckets]uint64
	count   uint64
	longest time.Duration
}

func (h *histogram) add(d time.Duration) {
	d = max(d, 0)
	h.buckets[bucketOf(uint64(d))]++
	h.count++
	h.longest = max(h.longest, d)
}

// bucketOf returns the bucket of n: n itself up to 2*subBuckets, then by its highest bits.
func bucketOf(n uint64) int {
	shift := max(bits.Len64(n)-subBucketBits-1, 0)
	return shift*subBuckets + int(n>>shift)
}

// quantile returns the q-quantile of the latencies.
func (h *histogram) quantile(q float64) time.Duration {
	rank := uint64(math.Ceil(q * float64(h.count)))
	seen := uint64(0)
	for i, n := range h.buckets {
		seen += n
		if n > 0 && seen >= rank {
			return min(bucketEnd(i), h.longest)
		}
	}
	return h.longest
}

// bucketEnd returns the upper bound of a bucket.
func bucketEnd(i int) time.Duration {
	shift := max(i/subBuckets-1, 0)
	return time.Duration((i-shift*subBuckets+1)<<shift - 1)
}

// Reason is a cause of failed requests.
type Reason struct {
	Count uint64 `json:"count"`
	First string `json:"first"` // the first error message
}

// series holds the results of one kind of request.
type series struct {
	sync.Mutex
	times   histogram
	failed  uint64
	reasons map[string]*Reason
}

func newSeries() *series { return &series{reasons: map[string]*Reason{}} }

// record counts a request. A read of a missing row is a success.
func (s *series) record(took time.Duration, err error) {
	s.Lock()
	defer s.Unlock()
	if err == nil || api.CodeOf(err) == api.CodeRowNotFound {
		s.times.add(took)
		return
	}
	s.failed++
	name := reasonOf(err)
	if s.reasons[name] == nil {
		s.reasons[name] = &Reason{First: err.Error()}
	}
	s.reasons[name].Count++
}

// reasonOf returns the code of an error, or a similar word for an error without a code.
func reasonOf(err error) string {
	switch code := api.CodeOf(err); {
	case errors.Is(err, client.ErrUnreachable):
		return "unreachable"
	case code != "":
		return string(code)
	}
	return "no-answer"
}

// totals holds the running counts of a series.
type totals struct{ done, failed uint64 }

func (s *series) totals() totals {
	s.Lock()
	defer s.Unlock()
	return totals{s.times.count, s.failed}
}

// Requests is the result for the requests of a kind.
type Requests struct {
	Requests  uint64             `json:"requests"` // successful requests
	PerSecond float64            `json:"per_second"`
	P50       float64            `json:"p50_ms"`
	P99       float64            `json:"p99_ms"`
	P999      float64            `json:"p999_ms"`
	Max       float64            `json:"max_ms"`
	NotDone   uint64             `json:"not_done"`
	Reasons   map[string]*Reason `json:"reasons,omitempty"` // by code
}

// Result is the result of a run.
type Result struct {
	Cluster   string    `json:"cluster,omitempty"`
	Endpoints []string  `json:"endpoints"`
	Plan      Plan      `json:"plan"`
	Seconds   float64   `json:"seconds"`
	Write     *Requests `json:"write,omitempty"`
	Read      *Requests `json:"read,omitempty"`
	Unsent    uint64    `json:"unsent,omitempty"` // with --rate: due, but no client was free

	Verified *Verification `json:"verified,omitempty"` // with --verify
}

// finish fills in the results of a run.
func (o *Result) finish(b *run, took time.Duration) {
	o.Seconds = took.Seconds()
	o.Write = b.write.result(took)
	o.Read = b.read.result(took)
	w := b.write.totals()
	r := b.read.totals()
	due := b.plan.Rate * b.plan.Length.Seconds()
	if sent := w.done + w.failed + r.done + r.failed; took >= b.plan.Length && float64(sent) < due-1 {
		o.Unsent = uint64(due) - sent
	}
}

func (s *series) result(took time.Duration) *Requests {
	s.Lock()
	defer s.Unlock()
	if s.times.count+s.failed == 0 {
		return nil
	}
	ms := func(q float64) float64 { return math.Round(float64(s.times.quantile(q).Microseconds())) / 1000 }
	return &Requests{
		Requests: s.times.count, PerSecond: math.Round(float64(s.times.count)/took.Seconds()*10) / 10,
		P50: ms(.5), P99: ms(.99), P999: ms(.999), Max: ms(1),
		NotDone: s.failed, Reasons: s.reasons,
	}
}
