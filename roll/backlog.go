package roll

import (
	"fmt"
	"math"
	"time"

	"tidal/node/api"
)

// rateReadings is the number of readings before a restart, and after it, that give a node's rate of requests.
const rateReadings = 5

// backlog estimates the waits in a node's listen backlog, which the node's own latencies omit.
type backlog struct {
	recent   []answeredAt // the last rateReadings
	restarts []restart
}

// answeredAt is the number of requests that a node has answered in the roll up to a time.
type answeredAt struct {
	at    time.Time
	count uint64
}

// restart is a time for which a port was shut, between two readings.
type restart struct {
	shut     time.Duration
	from, to answeredAt
	after    int // readings since
}

// read adds a reading. shut is the time for which the port was shut since the last one, or 0.
func (b *backlog) read(now answeredAt, shut time.Duration) {
	if shut > 0 {
		b.restarts = append(b.restarts, restart{shut: shut, from: b.recent[0]})
	}
	for i := range b.restarts {
		if r := &b.restarts[i]; r.after < rateReadings {
			r.to = now
			r.after++
		}
	}
	b.recent = append(b.recent, now)
	b.recent = b.recent[max(0, len(b.recent)-rateReadings):]
}

// waits returns the histogram of the waits. It counts no request as answered: the node does that.
func (b *backlog) waits() api.RequestCounts {
	var all api.RequestCounts
	for _, r := range b.restarts {
		waits := r.waits()
		all.Add(&waits)
	}
	return all
}

// waits assumes that requests arrived evenly, and that each waited until the port opened.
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

// What clients tolerate, according to the manual.
const (
	// leaseTolerance is for the shortest lease that survives a planned change. The Go client renews it
	// after a third of its TTL, and gives it up when a fifth is left.
	leaseTolerance    = shortestLease - shortestLease/3 - shortestLease/5
	shortestLease     = 5 * time.Second
	connectTolerance  = 5 * time.Second
	ownerTolerance    = 8 * time.Second
	responseTolerance = 10 * time.Second
)

// shutWarning names the limits of clients that a shut port has passed, or returns "".
func shutWarning(shut time.Duration) string {
	if shut <= leaseTolerance {
		return ""
	}
	text := fmt.Sprintf("its restart held clients for %.2f s: over %.2f s, they can lose a lease of %.0f s",
		shut.Seconds(), leaseTolerance.Seconds(), shortestLease.Seconds())
	if shut > connectTolerance {
		text += fmt.Sprintf("; over %.0f s, they give up on a new connection", connectTolerance.Seconds())
	}
	if shut > ownerTolerance {
		text += fmt.Sprintf("; over %.0f s, they wait longer than for an owner", ownerTolerance.Seconds())
	}
	if shut > responseTolerance {
		text += fmt.Sprintf("; over %.0f s, they give up on a response", responseTolerance.Seconds())
	}
	return text
}

// noteLongRestarts sets the warnings of the nodes.
func (r *Report) noteLongRestarts() {
	for i := range r.Nodes {
		n := &r.Nodes[i]
		n.Warning = shutWarning(time.Duration(n.ShutMS) * time.Millisecond)
	}
}
