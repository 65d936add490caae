package main

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// breaksFile lists the intended breaks since the previous release. Its head explains its lines.
const breaksFile = releasedDir + "/breaks.txt"

// intendedBreak is a line of breaksFile.
type intendedBreak struct {
	report string // the beginning of the reports that it accepts
	step   string // words of its upgrade step in the changelog
}

// accepts matches whole names, so that `tidal certs re` would not accept the loss of `tidal certs renew`. It includes the
// parts of a name, such as the flags of a command or the fields of a struct.
func (b intendedBreak) accepts(report string) bool {
	rest, found := strings.CutPrefix(report, b.report)
	return found && (rest == "" || strings.ContainsAny(rest[:1], " .["))
}

func readIntendedBreaks(t *testing.T) []intendedBreak {
	t.Helper()
	text, err := os.ReadFile(filepath.FromSlash(breaksFile))
	if err != nil {
		t.Fatal(err)
	}

	var all []intendedBreak
	for line := range strings.Lines(string(text)) {
		line = strings.TrimSpace(line)
		if line == "" || strings.HasPrefix(line, "#") {
			continue
		}

		report, step, found := strings.Cut(line, " => ")
		if !found {
			t.Fatalf("%s: %q lacks the words of its upgrade step", breaksFile, line)
		}
		all = append(all, intendedBreak{report: report, step: step})
	}
	return all
}

// upgradeSteps returns the section of the changelog that a user of a release reads before an upgrade, as one line.
func upgradeSteps(changelog, release string) string {
	_, section, _ := strings.Cut(changelog, "\n### Before you upgrade from "+release+"\n")
	section, _, _ = strings.Cut(section, "\n##")
	return strings.Join(strings.Fields(section), " ")
}

// faultsOfBreaks returns the breaks that nobody has intended, and the intended ones that lack an upgrade step or break
// nothing. A line of the last kind would hide a later accident.
func faultsOfBreaks(reports []string, intended []intendedBreak, steps string) []string {
	var faults []string
	for _, report := range reports {
		isIntended := slices.ContainsFunc(intended, func(b intendedBreak) bool { return b.accepts(report) })
		if !isIntended {
			faults = append(faults, report)
		}
	}

	for _, b := range intended {
		if !slices.ContainsFunc(reports, b.accepts) {
			faults = append(faults, fmt.Sprintf("%q is listed, but does not break", b.report))
		}
		if !strings.Contains(steps, b.step) {
			faults = append(faults, fmt.Sprintf("the changelog lacks the upgrade step %q", b.step))
		}
	}
	return faults
}

func TestBreakNeedsALineInTheListAndAnUpgradeStep(t *testing.T) {
	const changelog = "## Unreleased\n\n### Before you upgrade from 1.0.0\n\n- Use `tidal\n  new`.\n\n### Added\n\n- `tidal other`\n"
	steps := upgradeSteps(changelog, "1.0.0")
	reports := []string{"tidal old is gone", "tidal old --flag is gone"}

	for name, test := range map[string]struct {
		intended []intendedBreak
		want     []string
	}{
		"listed":          {[]intendedBreak{{"tidal old", "`tidal new`"}}, nil},
		"not listed":      {nil, reports},
		"only one listed": {[]intendedBreak{{"tidal old --flag", "`tidal new`"}}, reports[:1]},
		"step elsewhere":  {[]intendedBreak{{"tidal old", "`tidal other`"}}, []string{"the changelog lacks the upgrade step \"`tidal other`\""}},
		"half a name":     {[]intendedBreak{{"tidal ol", "`tidal new`"}}, append(slices.Clone(reports), `"tidal ol" is listed, but does not break`)},
	} {
		if got := faultsOfBreaks(reports, test.intended, steps); !slices.Equal(got, test.want) {
			t.Errorf("%s: got %q, want %q", name, got, test.want)
		}
	}
}
