package listing

import (
	"strings"

	"tidal/cmd/tidal/internal/console"
	"tidal/node/api"
)

// NoteFindings prints a warning for each finding that a command's verdict does not name already.
func NoteFindings(a console.App, findings []api.Finding, verdict string) {
	for _, f := range findings {
		if !strings.Contains(verdict, f.Text) {
			a.Notef("warning: %s", a.CompleteAdvice(f.Text))
		}
	}
}

// Degrading returns the texts of the findings that make the cluster degraded.
func Degrading(findings []api.Finding) []string {
	var texts []string
	for _, f := range findings {
		if !f.Planned {
			texts = append(texts, f.Text)
		}
	}
	return texts
}
