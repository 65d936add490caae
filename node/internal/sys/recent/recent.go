package recent

import (
	"maps"
	"slices"
	"time"

	"tidal/node/api"
)

// Window holds a value for the current slot of time, and one for the slot before. It is not safe for concurrent use.
type Window[T any] struct {
	Current, Previous T

	begun time.Time // of the current slot
}

// Advance makes the slots fit a time, and returns the period that both cover together.
func (w *Window[T]) Advance(now time.Time, slot time.Duration) (period time.Duration) {
	var empty T
	switch age := now.Sub(w.begun); {
	case age >= 2*slot:
		w.Previous = empty
		w.Current = empty
		w.begun = now
	case age >= slot:
		w.Previous = w.Current
		w.Current = empty
		w.begun = w.begun.Add(slot)
	}
	return slot + max(now.Sub(w.begun), 0)
}

// Histogram counts durations in the buckets of api.BucketOf. It takes memory only for the buckets in use.
type Histogram struct {
	buckets map[int]uint64
	count   uint64
	longest time.Duration
}

// Add counts a duration.
func (h *Histogram) Add(d time.Duration) {
	if h.buckets == nil {
		h.buckets = map[int]uint64{}
	}
	h.buckets[api.BucketOf(d.Microseconds())]++
	h.count++
	h.longest = max(h.longest, d)
}

// Merge adds the counts of another histogram.
func (h *Histogram) Merge(other *Histogram) {
	if h.buckets == nil {
		h.buckets = map[int]uint64{}
	}
	for bucket, count := range other.buckets {
		h.buckets[bucket] += count
	}
	h.count += other.count
	h.longest = max(h.longest, other.longest)
}

// Counts returns the histogram in the form of the API.
func (h *Histogram) Counts() api.RequestCounts {
	out := api.RequestCounts{Answered: h.count, LongestMicros: h.longest.Microseconds()}
	for _, bucket := range slices.Sorted(maps.Keys(h.buckets)) {
		out.Buckets = append(out.Buckets, api.RequestBucket{Bucket: bucket, Count: h.buckets[bucket]})
	}
	return out
}
