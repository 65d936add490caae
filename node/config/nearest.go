package config

import "github.com/xrash/smetrics"

// A wrong letter costs as much as two swapped ones, which the library counts as a missing and an extra letter.
const (
	costOfMissingLetter = 1
	costOfWrongLetter   = 2
)

// Nearest returns the known name most similar to name, or "" if none is close.
func Nearest(name string, known []string) string {
	best := ""
	bestCost := max(costOfWrongLetter, len(name)/2) + 1
	for _, candidate := range known {
		if len(name) > 2*len(candidate)+costOfWrongLetter {
			continue // the name may be a whole file long
		}

		cost := smetrics.WagnerFischer(name, candidate, costOfMissingLetter, costOfMissingLetter, costOfWrongLetter)
		if cost < bestCost {
			best = candidate
			bestCost = cost
		}
	}
	return best
}
