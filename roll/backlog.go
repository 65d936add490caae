package roll

import (
	"fmt"
	"math"
	"time"

	"tidal/node/api"
)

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

// noteLongRestarts adds a warning to each node whose port was shut for longer than clients tolerate.
func (r *Report) noteLongRestarts() {
	for i := range r.Nodes {
		n := &r.Nodes[i]
		n.Warning = shutWarning(time.Duration(n.ShutMS) * time.Millisecond)
	}
}
