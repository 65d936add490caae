package listing

import (
	"fmt"
	"slices"
	"strings"

	"tidal/cmd/tidal/internal/console"
	"tidal/node/api"
	"tidal/node/kit/escape"
	"tidal/node/kit/fault"
)

// NoteFindings prints a warning for each finding, except for the problems that the command's verdict will list.
func NoteFindings(a console.App, findings []api.Finding, problems []string) {
	for _, f := range findings {
		if !slices.Contains(problems, f.Text) {
			a.Notef("warning: %s", a.CompleteAdvice(f.Text))
		}
	}
}

// Verdict returns the error of a command that has found problems in a cluster. summary is a word such as "degraded".
// Several problems get a line each, because their texts have semicolons and advice of their own.
func Verdict(a console.App, summary string, problems []string) error {
	lines := make([]string, len(problems))
	for i, problem := range problems {
		lines[i] = a.CompleteAdvice(escape.Controls(problem))
	}

	if len(lines) > 1 {
		lines = slices.Insert(lines, 0, fmt.Sprintf("%d problems", len(problems)))
	}
	return fault.WithCode(fault.Degraded, fmt.Errorf("%s: %s", summary, strings.Join(lines, "\n- ")))
}
