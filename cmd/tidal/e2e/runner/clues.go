package main

import (
	"fmt"
	"slices"
	"strings"
)

// clue is a line of a test's output that may say why the test has failed.
type clue struct {
	test string // the full name of the test or subtest
	line string
}

// isClue reports whether a line begins a message from a test file, or tells of a data race or a panic. The output of
// t.Log looks like that of t.Error, so it counts too.
func isClue(line string) bool {
	if strings.HasPrefix(line, "WARNING: DATA RACE") || strings.HasPrefix(line, "panic: ") {
		return true
	}
	message, isIndented := strings.CutPrefix(line, "    ")
	place, text, _ := strings.Cut(message, " ")
	// The report of a race may land in the output of another test. Then only this message of package testing is left.
	isRace := strings.HasPrefix(text, "race detected during execution")
	return isIndented && (strings.Contains(place, "_test.go:") || isRace)
}

// fewOf returns the lines of the first and the last clues, shortened and without repetitions. The first error is often the
// cause of the others, and the last message is the one that has stopped the test.
func fewOf(clues []clue) []string {
	const first, last = 2, 3
	var lines []string
	seen := map[string]bool{}
	for _, c := range clues {
		line := fmt.Sprintf("%.400s", c.line)
		if !seen[line] {
			lines = append(lines, line)
		}
		seen[line] = true
	}
	omitted := len(lines) - first - last
	if omitted <= 1 { // a note would take as much room as a single line
		return lines
	}
	return slices.Replace(lines, first, first+omitted, fmt.Sprintf("(%d more messages are in the output above)", omitted))
}
