package api

import "math"

// RequestReport is a node's counts of the row requests that clients sent to it: the answer of GET
// /v1/node/requests.
type RequestReport struct {
	Node        string        `json:"node"`
	Incarnation Incarnation   `json:"incarnation"`
	Total       RequestCounts `json:"total"`  // of this run
	Recent      RequestCounts `json:"recent"` // of about the last minute
	// Before is the previous run's total; absent unless that run stopped cleanly.
	Before *RequestsBefore `json:"before,omitempty"`
}

// RequestsBefore is the total of a run that has ended.
type RequestsBefore struct {
	Incarnation Incarnation   `json:"incarnation"`
	Total       RequestCounts `json:"total"`
	// ShutMillis is the time for which a restart in place accepted no connections. Clients waited up
	// to that long, which the latencies do not include.
	ShutMillis int64 `json:"shut_ms,omitempty"`
	// UnusedConnections is the number of connections that the run closed before they had sent a
	// request. A client that sent one at that moment got an error, which Total cannot include.
	UnusedConnections int `json:"unused_connections,omitempty"`
	// StalledTransfers is the number of uploads and downloads that the run cut in its stop, because
	// they had moved no byte for 5 s. They do not count as refused.
	StalledTransfers int `json:"stalled_transfers,omitempty"`
}

// RequestCounts are counts of row requests.
type RequestCounts struct {
	Answered uint64          `json:"answered"`
	Refused  map[Code]uint64 `json:"refused,omitempty"` // errors that a planned change must never cause
	// Dropped counts the connections that clients of gRPC have closed early while the port was shut. Nothing shows whether
	// such a client has failed, or another node has served it.
	Dropped uint64 `json:"dropped_connections,omitempty"`
	// LongestMicros is the highest latency, measured by the node.
	LongestMicros int64 `json:"longest_us"`
	// Buckets is the latency histogram, without empty buckets.
	Buckets []RequestBucket `json:"buckets,omitempty"`
}

// RequestBucket is a histogram bucket. Bucket n counts latencies from 2^(n/16) to 2^((n+1)/16)
// microseconds.
type RequestBucket struct {
	Bucket int    `json:"n"`
	Count  uint64 `json:"count"`
}

// bucketsPerDoubling is the number of buckets per doubling of the latency.
const bucketsPerDoubling = 16

// RequestBuckets is the number of buckets: the last begins after 16 s.
const RequestBuckets = 24*bucketsPerDoubling + 1

// BucketOf returns the bucket of a time in microseconds.
//
// Deprecated: internal to tidal.
func BucketOf(micros int64) int {
	if micros < 1 {
		return 0
	}
	return min(int(math.Log2(float64(micros))*bucketsPerDoubling), RequestBuckets-1)
}

// BucketEnd returns the time in microseconds at which a bucket ends.
//
// Deprecated: internal to tidal.
func BucketEnd(bucket int) int64 {
	return int64(math.Ceil(math.Exp2(float64(bucket+1) / bucketsPerDoubling)))
}

// Quantile returns the q-quantile (0 to 1) of the latency in microseconds, accurate to 5 %. It is
// 0 without samples.
func (c *RequestCounts) Quantile(q float64) int64 {
	var all uint64
	for _, b := range c.Buckets {
		all += b.Count
	}
	var sum uint64
	for _, b := range c.Buckets {
		sum += b.Count
		if float64(sum) >= q*float64(all) {
			return min(BucketEnd(b.Bucket), max(c.LongestMicros, 1))
		}
	}
	return 0
}

// RefusedSum returns how many requests were refused in all.
func (c *RequestCounts) RefusedSum() uint64 {
	var n uint64
	for _, k := range c.Refused {
		n += k
	}
	return n
}

// Since returns the difference to older counts of the same run. LongestMicros is then only as
// accurate as its bucket.
func (c *RequestCounts) Since(old *RequestCounts) RequestCounts {
	d := RequestCounts{Answered: c.Answered - min(old.Answered, c.Answered), Refused: map[Code]uint64{}}
	d.Dropped = c.Dropped - min(old.Dropped, c.Dropped)
	for code, n := range c.Refused {
		if more := n - min(old.Refused[code], n); more > 0 {
			d.Refused[code] = more
		}
	}
	was := map[int]uint64{}
	for _, b := range old.Buckets {
		was[b.Bucket] = b.Count
	}
	for _, b := range c.Buckets {
		if more := b.Count - min(was[b.Bucket], b.Count); more > 0 {
			d.Buckets = append(d.Buckets, RequestBucket{b.Bucket, more})
			d.LongestMicros = min(BucketEnd(b.Bucket), c.LongestMicros)
		}
	}
	return d
}

// Add adds counts of other requests.
func (c *RequestCounts) Add(o *RequestCounts) {
	c.Answered += o.Answered
	c.Dropped += o.Dropped
	for code, n := range o.Refused {
		if c.Refused == nil {
			c.Refused = map[Code]uint64{}
		}
		c.Refused[code] += n
	}
	c.LongestMicros = max(c.LongestMicros, o.LongestMicros)
	var sums [RequestBuckets]uint64
	for _, list := range [][]RequestBucket{c.Buckets, o.Buckets} {
		for _, b := range list {
			if b.Bucket >= 0 && b.Bucket < RequestBuckets {
				sums[b.Bucket] += b.Count
			}
		}
	}
	c.Buckets = nil
	for n, count := range sums {
		if count > 0 {
			c.Buckets = append(c.Buckets, RequestBucket{n, count})
		}
	}
}
