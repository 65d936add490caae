package main

import "testing"

func TestStealTimeIsAShareOfAllTimeWithoutGuests(t *testing.T) {
	before := parseTicks("cpu  100 0 100 100 0 0 0 100 0 0\ncpu0 1 2 3\n")
	after := parseTicks("cpu  150 0 110 115 0 0 0 125 40 0\ncpu0 1 2 3\n")
	if got := after.stolenSince(before); got != 25 {
		t.Errorf("%d %% were stolen, want 25", got)
	}
}
