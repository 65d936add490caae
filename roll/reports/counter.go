package reports

import (
	"context"
	"fmt"
	"math"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"tidal/node/api"
	"tidal/node/kit/clip"
)

// sampleEvery is the interval at which the nodes' request counts are read during a roll. A graceful
// restart between two readings loses nothing, because the node passes its final counts to its next
// incarnation.
const sampleEvery = time.Second

// Counter sums the nodes' request counts during a roll. It is safe for concurrent use.
type Counter struct {
	nodes    []string
	requests func(ctx context.Context, node string) (api.RequestReport, error)
	warn     func(node, warning string)

	mu struct {
		sync.Mutex
		byNode map[string]*readings
	}
}

// NewCounter returns a counter that reads the counts of some nodes with requests. It calls warn as soon as it learns
// that a restart has held clients for too long. Call Begin before any other method.
func NewCounter(nodes []string, requests func(ctx context.Context, node string) (api.RequestReport, error), warn func(node, warning string)) *Counter {
	return &Counter{nodes: nodes, requests: requests, warn: warn}
}

// neverAnswered is the value of NodeReport.Unknown for a node whose counts could never be read.
const neverAnswered = "everything: it never answered"

// readings holds the readings of one node's counts.
type readings struct {
	seen        bool
	lastFailed  bool              // the last reading failed
	at          time.Time         // time of the last successful reading, or of the start
	firstFailed bool              // the first reading failed
	last        api.RequestReport // the newest reading
	before      api.RequestCounts
	during      api.RequestCounts
	shut        int64
	backlog     backlog
	unknown     string

	unusedConnections int
	stalledTransfers  int
}

// Begin takes the baseline readings.
func (c *Counter) Begin(ctx context.Context) {
	c.mu.Lock()
	c.mu.byNode = map[string]*readings{}
	for _, id := range c.nodes {
		c.mu.byNode[id] = &readings{at: time.Now()}
	}
	c.mu.Unlock()
	c.Sample(ctx)
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, x := range c.mu.byNode {
		x.firstFailed = !x.seen
	}
}

// Run reads the counts until ctx ends.
func (c *Counter) Run(ctx context.Context) {
	t := time.NewTicker(sampleEvery)
	defer t.Stop()
	for {
		select {
		case <-t.C:
			c.Sample(ctx)
		case <-ctx.Done():
			return
		}
	}
}

// Sample reads the counts of all nodes that answer.
func (c *Counter) Sample(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	var g errgroup.Group
	for _, id := range c.nodes {
		g.Go(func() error {
			shut := c.sampleNode(ctx, id)
			if warning := shutWarning(shut); warning != "" {
				c.warn(id, warning)
			}
			return nil
		})
	}
	_ = g.Wait() // the functions return no errors
}

// sampleNode reads the counts of a node, and returns the time for which its port was shut since the
// last reading.
func (c *Counter) sampleNode(ctx context.Context, id string) time.Duration {
	asked := time.Now()
	now, err := c.requests(ctx, id)
	c.mu.Lock()
	defer c.mu.Unlock()
	x := c.mu.byNode[id]
	if err != nil {
		x.lastFailed = true
		return 0
	}
	return x.read(asked, &now)
}

// read adds a new reading. The parameter asked is the time at which the reading was requested. The
// result is the time for which the node's port was shut since the previous reading. If all earlier
// readings have failed, it notes in x.unknown that the node's requests up to now are missing.
func (x *readings) read(asked time.Time, now *api.RequestReport) time.Duration {
	if x.firstFailed && !x.seen {
		x.unknown = fmt.Sprintf("requests from %s to %s: it did not answer", stamp(x.at), stamp(time.Now()))
	}
	shut := x.addReading(now)
	x.backlog.read(answeredAt{time.Now(), x.during.Answered}, shut)
	x.lastFailed = false
	x.at = asked
	return shut
}

func stamp(t time.Time) string { return t.UTC().Format(time.RFC3339) }

// addReading adds a reading, and returns the time for which the port was shut since the last one.
func (x *readings) addReading(now *api.RequestReport) (shut time.Duration) {
	if now.Incarnation == x.last.Incarnation && now.Total.Answered < x.last.Total.Answered {
		return 0 // a stale reading
	}
	switch {
	case !x.seen:
		x.seen = true
		// The node's requests of the last minute serve as the baseline. If the first reading has
		// failed, that minute overlaps the roll, so the node gets no baseline.
		if !x.firstFailed {
			x.before = now.Recent
		}
	case now.Incarnation == x.last.Incarnation:
		d := now.Total.Since(&x.last.Total)
		x.during.Add(&d)
	case now.Incarnation.Compare(x.last.Incarnation) < 0:
		return 0
	default:
		if b := now.Before; b != nil && b.Incarnation == x.last.Incarnation {
			d := b.Total.Since(&x.last.Total)
			x.during.Add(&d)
			x.shut = max(x.shut, b.ShutMillis)
			x.unusedConnections += b.UnusedConnections
			x.stalledTransfers += b.StalledTransfers
			shut = time.Duration(b.ShutMillis) * time.Millisecond
		} else {
			x.unknown = joinGaps(x.unknown, fmt.Sprintf("the last requests of %s: it did not stop gracefully", x.last.Incarnation))
		}
		x.during.Add(&now.Total)
	}
	x.last = *now
	return shut
}

// gaps describes which of the node's requests are missing from the counts. It returns "" if none are.
func (x *readings) gaps() string {
	switch {
	case !x.seen:
		return neverAnswered
	case x.lastFailed:
		return joinGaps(x.unknown, fmt.Sprintf("requests of %s since %s: it does not answer", x.last.Incarnation, stamp(x.at)))
	}
	return x.unknown
}

// maxUnknown limits the length of NodeReport.Unknown, in bytes, because a report has a size limit.
const maxUnknown = 512

// joinGaps joins two descriptions of requests that are missing from a report. It leaves out the
// second if the first already contains it.
func joinGaps(was, more string) string {
	switch {
	case was == "" || more == "":
		return was + more
	case strings.Contains(was, more):
		return was
	}
	return clip.Fit(was+"; "+more, maxUnknown)
}

// Refused returns the number of requests that the nodes have refused since Begin.
func (c *Counter) Refused() uint64 {
	c.mu.Lock()
	defer c.mu.Unlock()
	var n uint64
	for _, x := range c.mu.byNode {
		n += x.during.RefusedSum()
	}
	return n
}

func millis(micros int64) float64 { return float64(micros/10) / 100 }

// Report returns the counts so far.
func (c *Counter) Report(roll uint64) *Report {
	c.mu.Lock()
	defer c.mu.Unlock()
	out := &Report{Event: "report", Roll: roll, Nodes: []NodeReport{}}
	var before, during api.RequestCounts
	for _, id := range slices.Sorted(slices.Values(c.nodes)) {
		x := c.mu.byNode[id]
		seen := x.backlog.waits()
		seen.Add(&x.during)
		n := NodeReport{
			Node:      id,
			Requests:  x.during.Answered,
			Refused:   x.during.RefusedSum(),
			ByReason:  x.during.Refused,
			LongestMS: max(millis(x.during.LongestMicros), float64(x.shut)),
			ShutMS:    x.shut,
			Unknown:   x.gaps(),
			P99Before: millis(x.before.Quantile(.99)),
			P99During: millis(seen.Quantile(.99)),

			UnusedConnections: x.unusedConnections,
			StalledTransfers:  x.stalledTransfers,
		}
		out.Nodes = append(out.Nodes, n)
		out.LongestMS = max(out.LongestMS, n.LongestMS)
		before.Add(&x.before)
		during.Add(&seen)
	}
	out.Requests = during.Answered
	out.Refused = during.RefusedSum()
	out.ByReason = during.Refused
	out.Dropped = during.Dropped
	out.P99Before = millis(before.Quantile(.99))
	out.P99During = millis(during.Quantile(.99))
	return out
}

// rateReadings sets how many readings of a node's request count are used before a restart, and how
// many after it, to estimate the node's request rate.
const rateReadings = 5

// backlog estimates how long requests waited in a node's listen backlog while the node restarted.
// The node cannot see these waits, so they are missing from the latencies that it reports.
type backlog struct {
	// recent holds the newest readings, at most rateReadings of them.
	recent   []answeredAt
	restarts []restart
}

// answeredAt is one reading of a node's request count. It holds the time of the reading, and the
// number of requests that the node had answered during the roll by then.
type answeredAt struct {
	at    time.Time
	count uint64
}

// restart describes one restart of a node: how long its port was shut, and the readings before and
// after it from which the request rate is estimated.
type restart struct {
	shut          time.Duration
	from, to      answeredAt
	readingsSince int // the number of readings taken since the restart
}

// read adds a reading. shut is how long the node's port was shut since the previous reading. It is
// 0 if the node has not restarted.
func (b *backlog) read(now answeredAt, shut time.Duration) {
	if shut > 0 {
		b.restarts = append(b.restarts, restart{shut: shut, from: b.recent[0]})
	}
	for i := range b.restarts {
		if r := &b.restarts[i]; r.readingsSince < rateReadings {
			r.to = now
			r.readingsSince++
		}
	}
	b.recent = append(b.recent, now)
	b.recent = b.recent[max(0, len(b.recent)-rateReadings):]
}

// waits returns a histogram of the estimated waits of all restarts. It leaves the count of answered
// requests at 0, because the node has counted those requests already.
func (b *backlog) waits() api.RequestCounts {
	var all api.RequestCounts
	for _, r := range b.restarts {
		waits := r.waits()
		all.Add(&waits)
	}
	return all
}

// waits returns a histogram of the estimated waits of one restart. It assumes that requests arrived
// at an even rate, and that each waited until the port opened.
func (r *restart) waits() api.RequestCounts {
	span := max(r.to.at.Sub(r.from.at), r.shut)
	perMicro := float64(r.to.count-r.from.count) / float64(span.Microseconds())
	out := api.RequestCounts{LongestMicros: r.shut.Microseconds()}
	last := api.BucketOf(out.LongestMicros)
	var counted uint64
	for bucket := range last + 1 {
		end := api.BucketEnd(bucket)
		if bucket == last {
			end = out.LongestMicros
		}
		shorter := uint64(math.Round(perMicro * float64(end)))
		if shorter > counted {
			out.Buckets = append(out.Buckets, api.RequestBucket{Bucket: bucket, Count: shorter - counted})
			counted = shorter
		}
	}
	return out
}

// These are the delays that clients tolerate, according to the manual.
const (
	// leaseTolerance is the longest delay that a client can suffer without losing a lease whose TTL
	// is shortestLease. Leases with a shorter TTL are not meant to survive a planned change. The
	// formula follows the Go client, which renews a lease after a third of its TTL, and gives it up
	// when a fifth is left.
	leaseTolerance    = shortestLease - shortestLease/3 - shortestLease/5
	shortestLease     = 5 * time.Second
	connectTolerance  = 5 * time.Second
	ownerTolerance    = 8 * time.Second
	responseTolerance = 10 * time.Second
)

// shutWarning returns a warning for a restart that kept a node's port shut for the given duration.
// The warning lists the client timeouts that were exceeded, and is "" if there are none.
func shutWarning(shut time.Duration) string {
	if shut <= leaseTolerance {
		return ""
	}
	text := fmt.Sprintf("clients waited %.1f s for its restart; leases of %.0f s may have expired", shut.Seconds(), shortestLease.Seconds())
	if shut > connectTolerance {
		text += "; new connections may have timed out"
	}
	if shut > ownerTolerance {
		text += "; requests that waited for a table's owner may have failed"
	}
	if shut > responseTolerance {
		text += "; other requests may have timed out"
	}
	return text
}

// noteLongRestarts adds a warning to each node whose port was shut for longer than clients tolerate.
func (r *Report) noteLongRestarts() {
	for i := range r.Nodes {
		n := &r.Nodes[i]
		n.Warning = shutWarning(time.Duration(n.ShutMS) * time.Millisecond)
	}
}
