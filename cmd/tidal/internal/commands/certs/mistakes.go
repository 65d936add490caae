package certs

import (
	"slices"
	"strings"
	"time"

	"tidal/pki"
)

// findMistakes lints the files at paths and, if a cluster was checked, its trusted roots. It
// returns the problems that would make some TLS clients reject a certificate.
func findMistakes(paths []string, report *checkReport) []pki.Finding {
	var found []pki.Finding
	for _, path := range paths {
		// The error is ignored, because the report already lists unreadable files.
		more, _ := pki.Lint(path, time.Now())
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

// concernsUsableFile reports whether f is about a file that is listed as usable in entries. An
// unusable file already has a worse problem in the report.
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
