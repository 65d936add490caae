package tui

import (
	"math"
	"testing"
)

func TestLastBarOfAHistogramIncludesAllSlowerSamples(t *testing.T) {
	doublings := append(make([]uint64, doublingsShown-1), 100, 0, 1)
	heights := barHeights(doublings)
	if got, want := heights[doublingsShown-1], math.Log1p(101); got != want {
		t.Errorf("the last bar has the height %v, want %v", got, want)
	}
}
