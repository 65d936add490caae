package certs

import (
	"slices"
	"strings"
	"time"

	"tidal/pki"
)

// findMistakes returns what some clients would reject in a report's files, and in the roots of its
// cluster.
func findMistakes(paths []string, report *checkReport) []pki.Finding {
	var found []pki.Finding
	for _, path := range paths {
		more, _ := pki.Lint(path, time.Now()) // the entry of an unreadable file has the problem
		for _, f := range more {
			if concernsUsableFile(f, report.Certificates) {
				found = append(found, f)
			}
		}
	}
	if report.own == nil {
		return found
	}
	for _, root := range report.own.Roots() {
		for _, f := range pki.LintConstraints(root) {
			if !slices.ContainsFunc(found, func(other pki.Finding) bool { return other.What == f.What }) {
				found = append(found, f)
			}
		}
	}
	return found
}

// concernsUsableFile reports whether a finding is about a listed file whose entry does not report a
// worse problem.
func concernsUsableFile(f pki.Finding, entries []checkEntry) bool {
	return slices.ContainsFunc(entries, func(e checkEntry) bool {
		return e.isUsable() && (f.Where == e.Path || strings.HasPrefix(f.Where, e.Path+": "))
	})
}

func (a *app) noteFindings(found []pki.Finding) {
	for _, f := range found {
		a.Notef("warning: %s: %s", f.Where, findingText(f))
	}
}

func findingText(f pki.Finding) string {
	if f.Fix == "" {
		return f.What
	}
	return f.What + "; " + f.Fix
}
