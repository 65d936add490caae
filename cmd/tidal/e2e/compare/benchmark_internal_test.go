package main

import (
	"fmt"
	"strings"
	"testing"
)

func printedSummary(perSecond, p50, p99 string) string {
	return fmt.Sprintf("Summary:\n  Requests/sec:\t%s\n\nLatency distribution:\n  50%% in %s secs.\n  99%% in %s secs.\n  99.9%% in 9 secs.\n", perSecond, p50, p99)
}

func TestFiguresComeFromTheLastSummary(t *testing.T) {
	got, err := lastSummary(printedSummary("1", "1", "1") + printedSummary("3373.5", "5e-04", "0.25"))
	if want := (summary{perSecond: 3373.5, p50: 0.5, p99: 250}); got != want || err != nil {
		t.Errorf("got %+v, want %+v: %v", got, want, err)
	}
}

func TestBenchmarkWithErrorsOrWithoutSummaryFails(t *testing.T) {
	for out, want := range map[string]string{
		printedSummary("1", "1", "1") + "Error distribution:\n  [3]\tetcdserver: too many requests\n": "too many requests",
		"dial failed\n": "dial failed",
	} {
		if _, err := lastSummary(out); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("the error for %q is %v", out, err)
		}
	}
}
