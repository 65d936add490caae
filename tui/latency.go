package tui

import (
	"maps"
	"math"
	"slices"

	"tidal/node/api"
	"tidal/node/kit/escape"
)

// A disk sync or a network round trip counts as slow if it takes this many seconds.
const (
	slowSync      = 0.1
	slowRoundTrip = 0.1
)

// doublingsShown is the number of buckets in a latency histogram. Their bounds double, from 128 µs
// to about 2 s.
const doublingsShown = 16

// syncP99 returns the 99th percentile of a node's disk syncs in seconds, or NaN if it is unknown.
func syncP99(s *api.LocalStatus) float64 {
	if s.Syncs == nil {
		return math.NaN()
	}
	return float64(s.Syncs.P99Micros) / 1e6
}

// roundTripP99 returns the p99 of a node's round trips to its slowest peer in seconds, or NaN.
func roundTripP99(s *api.LocalStatus) float64 {
	if len(s.RoundTrips) == 0 {
		return math.NaN()
	}
	var slowest int64
	for _, l := range s.RoundTrips {
		slowest = max(slowest, l.P99Micros)
	}
	return float64(slowest) / 1e6
}

// latencyCell renders a latency, and highlights it if it reaches the threshold slow.
func latencyCell(seconds, slow float64, st style) cell {
	if seconds >= slow {
		st = moving
	}
	return cell{secondsText(seconds), st}
}

// barHeights returns the heights of a histogram's bars, with NaN for an empty bucket. The last bar
// includes all slower samples. The scale is logarithmic, which keeps the rare slow samples visible.
func barHeights(doublings []uint64) []float64 {
	var counts [doublingsShown]uint64
	for i, count := range doublings {
		counts[min(i, doublingsShown-1)] += count
	}
	heights := slices.Repeat([]float64{math.NaN()}, doublingsShown)
	for i, count := range counts {
		if count > 0 {
			heights[i] = math.Log1p(float64(count))
		}
	}
	return heights
}

// latencyLines renders the histograms of a node's syncs and round trips.
func (rd renderer) latencyLines(s *api.LocalStatus, st style) []line {
	if s.Syncs == nil && len(s.RoundTrips) == 0 {
		return nil
	}
	out := []line{{}, heading("disk and network, in the last minute"), fact("", faint, "  P50    P99    MAX  0.1ms to 2s")}
	add := func(name string, l *api.Latency) {
		text := func(micros int64) string { return fit(secondsText(float64(micros)/1e6), 5, true, "") }
		row := fact(name, st, "%s  %s  %s  ", text(l.P50Micros), text(l.P99Micros), text(l.LongestMicros))
		row.add(good, "%s", bars(barHeights(l.Doublings), doublingsShown, rd.th.bars()))
		out = append(out, row)
	}
	if s.Syncs != nil {
		add("disk sync", s.Syncs)
	}
	for _, peer := range slices.Sorted(maps.Keys(s.RoundTrips)) {
		add("to "+escape.Controls(peer), new(s.RoundTrips[peer]))
	}
	return out
}
