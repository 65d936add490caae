package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"tidal/cmd/tidal/e2e/harness"
	"tidal/cmd/tidal/e2e/tier"
)

// summarize runs tests, and prints a line for each package and the output of the failed tests. Then it lists the slowest
// tests, and those that were skipped for lack of a program or a privilege. The failed tests come last, each with a few of
// its messages, because CI may show only the end of a log.
// It also passes each result to observe.
func summarize(ctx context.Context, out io.Writer, g goTest, observe func(result)) error {
	const slowestShown = 10
	begun := time.Now()
	tests := map[outcome][]result{}
	err := g.run(ctx, func(r result) {
		observe(r)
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
		for _, line := range r.clues {
			fmt.Fprintf(out, "    %s\n", line)
		}
	}

	fmt.Fprintf(out, "this took %.0f s, and left %d longer tests to higher tiers\n", time.Since(begun).Seconds(), len(tests[tooLong]))
	fmt.Fprintf(out, "%d passed, %d failed, %d skipped\n", len(tests[passed]), len(tests[failed]), len(tests[skipped]))
	if err == nil && len(tests[passed]) == 0 {
		return errors.New("no test has run")
	}
	return err
}

// summarizeAndRecord is summarize for the tests of a part. It also records their results for the release check. If that is
// not possible, as with uncommitted changes, it says so, and the tests alone decide the verdict.
func summarizeAndRecord(ctx context.Context, out io.Writer, repo repository, p part, args []string) error {
	head, whyNotRecorded := repo.cleanHead(ctx)
	results := newRecorder(ledger{repo: repo, size: tier.Release, head: head}, p)

	call := goTest{dir: string(repo), tier: p.tier, race: p.race, args: args}
	verdict := summarize(ctx, out, call, func(r result) {
		if whyNotRecorded == nil {
			whyNotRecorded = results.note(ctx, strings.TrimPrefix(r.pkg, module), r)
		}
	})

	if whyNotRecorded == nil {
		whyNotRecorded = results.endCall(ctx)
	}
	if whyNotRecorded != nil {
		fmt.Fprintln(out, "make verify will run these tests again:", whyNotRecorded)
	}
	return verdict
}
