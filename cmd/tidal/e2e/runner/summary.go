package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"tidal/cmd/tidal/e2e/harness"
	"tidal/cmd/tidal/e2e/tier"
)

// summarize runs tests, and prints a line for each package and the output of the failed tests. Then it lists the slowest
// tests, and those that were skipped for lack of a program or a privilege.
func summarize(ctx context.Context, out io.Writer, g goTest) error {
	const slowestShown = 10
	begun := time.Now()
	tests := map[outcome][]result{}
	err := g.run(ctx, func(r result) {
		if r.outcome == failed {
			fmt.Fprint(out, r.output)
		}
		if r.test != "" {
			tests[r.outcome] = append(tests[r.outcome], r)
		} else if r.outcome == passed {
			fmt.Fprintln(out, harness.LastLines(r.output, 1))
		}
	})
	slices.SortFunc(tests[passed], func(a, b result) int { return cmp.Compare(b.seconds, a.seconds) })
	for _, r := range tests[passed][:min(len(tests[passed]), slowestShown)] {
		fmt.Fprintf(out, "  slow: %3.0f s %s %s\n", r.seconds, r.pkg, r.test)
	}
	for _, r := range tests[skipped] {
		fmt.Fprintf(out, "  skipped: %s %s: %s\n", r.pkg, r.test, r.reason)
	}
	for _, r := range tests[failed] {
		fmt.Fprintf(out, "  failed: %s %s\n", r.pkg, r.test)
	}
	longerRuns := "make verify"
	if g.tier == tier.Fast {
		longerRuns = ".ci/run and make verify"
	}
	fmt.Fprintf(out, "this took %.0f s, and left %d longer tests to %s\n", time.Since(begun).Seconds(), len(tests[tooLong]), longerRuns)
	fmt.Fprintf(out, "%d passed, %d failed, %d skipped\n", len(tests[passed]), len(tests[failed]), len(tests[skipped]))
	if err == nil && len(tests[passed]) == 0 {
		return errors.New("no test has run")
	}
	return err
}
