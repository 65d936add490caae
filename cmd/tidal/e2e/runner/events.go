package main

import (
	"encoding/json"
	"maps"
	"slices"
	"strings"

	"tidal/cmd/tidal/e2e/tier"
)

// event is one line of `go test -json`.
type event struct {
	Action, Package, Test, Output string
	Elapsed                       float64 // seconds
}

type testID struct{ pkg, test string }

// openTest is a top-level test or a package that has not ended.
type openTest struct {
	output strings.Builder
	logged map[string]string // the first line of the last message, by subtest
	paused bool              // it waits for its turn among the parallel tests
	grows  bool              // the test, or a subtest, has more to do in a higher tier
	skip   outcome           // "" if nothing was skipped
	reason string
	clues  []clue
	// subtestSeconds is the time of the direct subtests. The time that Go reports for a test lacks its parallel subtests.
	subtestSeconds float64

	hasPassedSubtest, hasTooLongSubtest bool
}

// eventReader turns events into results.
type eventReader struct {
	report func(result)
	open   map[testID]*openTest
	other  strings.Builder // the compiler's messages, and lines that are no events
}

func (r *eventReader) read(line []byte) {
	var e event
	if json.Unmarshal(line, &e) != nil {
		r.other.Write(line)
		return
	}
	if e.Package == "" {
		r.other.WriteString(e.Output)
		return
	}
	top, _, isSubtest := strings.Cut(e.Test, "/")
	id := testID{e.Package, top}
	if e.Action == "start" || (e.Action == "run" && !isSubtest) {
		r.open[id] = &openTest{logged: map[string]string{}}
	}
	t := r.open[id]
	if t == nil { // output after a test's end, such as a panic, belongs to the package
		t = r.open[testID{pkg: e.Package}]
	}
	if t == nil {
		return
	}
	t.note(e, isSubtest)
	if isSubtest || r.open[id] == nil {
		return
	}
	switch e.Action {
	case "pass", "skip":
		r.end(id, t.outcomeWithoutFailure(), e.Elapsed)
	case "fail":
		if e.Test == "" {
			r.failRunningTests(e.Package)
		}
		r.end(id, failed, e.Elapsed)
	}
}

func (t *openTest) note(e event, isSubtest bool) {
	if strings.Count(e.Test, "/") == 1 {
		t.subtestSeconds += e.Elapsed
		t.hasPassedSubtest = t.hasPassedSubtest || e.Action == "pass"
	}
	switch e.Action {
	case "output":
		if strings.Contains(e.Output, tier.GrowsMark) {
			t.grows = true
			return
		}
		t.output.WriteString(e.Output)
		if isClue(e.Output) {
			t.clues = append(t.clues, clue{test: e.Test, line: strings.TrimSpace(e.Output)})
		}
		if strings.HasPrefix(e.Output, "    ") && !strings.HasPrefix(e.Output, "     ") && strings.Contains(e.Output, ".go:") {
			t.logged[e.Test] = strings.TrimSpace(e.Output)
		}
	case "pause", "cont":
		t.paused = e.Action == "pause" && !isSubtest
	case "skip":
		t.noteSkip(t.logged[e.Test], isSubtest)
	}
	if e.Action == "pass" || e.Action == "skip" {
		t.clues = slices.DeleteFunc(t.clues, func(c clue) bool { return c.test == e.Test })
	}
}

// outcomeWithoutFailure returns the outcome of a test that has not failed. It can pass although it leaves some subtests to a
// higher tier, but not if it leaves all.
func (t *openTest) outcomeWithoutFailure() outcome {
	switch {
	case t.skip != "":
		return t.skip
	case t.hasTooLongSubtest && !t.hasPassedSubtest:
		return tooLong
	default:
		return passed
	}
}

func (t *openTest) noteSkip(reason string, isSubtest bool) {
	isTooLong := strings.Contains(reason, tier.TooLong)
	switch {
	case t.skip == skipped: // the first lack is the reason
	case isTooLong && isSubtest:
		t.grows = true
		t.hasTooLongSubtest = true
	case isTooLong:
		t.skip = tooLong
		t.reason = reason
	default:
		t.skip = skipped
		t.reason = reason
	}
}

// failRunningTests blames a timeout or a crash on the tests that were running.
func (r *eventReader) failRunningTests(pkg string) {
	for _, id := range slices.Collect(maps.Keys(r.open)) {
		if id.pkg == pkg && id.test != "" && !r.open[id].paused {
			r.end(id, failed, 0)
		}
	}
}

func (r *eventReader) end(id testID, o outcome, seconds float64) {
	t := r.open[id]
	delete(r.open, id)
	r.report(result{
		pkg: id.pkg, test: id.test, outcome: o, grows: t.grows,
		seconds: max(seconds, t.subtestSeconds), reason: t.reason, output: t.output.String(), clues: fewOf(t.clues),
	})
}
