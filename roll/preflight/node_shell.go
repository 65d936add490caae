package preflight

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"golang.org/x/sync/errgroup"

	"tidal/roll"
)

// askMachines asks the machines of several nodes at once. It describes what they have found, as in "X on the machine of
// a, b; Y on the machine of c", and returns the first failure.
func askMachines(nodes []roll.Node, ask func(roll.Node) ([]string, error)) (description string, firstFailure error) {
	findings := make([][]string, len(nodes))
	failures := make([]error, len(nodes))
	var queries errgroup.Group
	queries.SetLimit(roll.QueryConcurrency)
	for i, n := range nodes {
		queries.Go(func() error {
			findings[i], failures[i] = ask(n)
			return nil
		})
	}
	_ = queries.Wait() // The functions return no errors.

	nodesByFinding := map[string][]string{}
	for i, n := range nodes {
		for _, found := range findings[i] {
			nodesByFinding[found] = append(nodesByFinding[found], n.ID)
		}
	}

	var parts []string
	for _, found := range slices.Sorted(maps.Keys(nodesByFinding)) {
		parts = append(parts, found+" on the machine of "+roll.FirstNames(nodesByFinding[found]))
	}
	return strings.Join(parts, "; "), cmp.Or(failures...)
}
