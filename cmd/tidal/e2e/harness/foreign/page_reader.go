package foreign

import (
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"tidal/cmd/tidal/e2e/harness"
	"tidal/cmd/tidal/e2e/harness/manual"
	"tidal/cmd/tidal/e2e/harness/rig"
	"tidal/node/kit/shelltext"
)

// PageReader is an operator who follows a page of the manual.
type PageReader struct {
	T *testing.T
	// Docs is the path of the manual's folder.
	Docs        string
	Environment []string
	// Changes holds pairs of a text on the page and what the operator types instead, such as a host.
	Changes []string
}

// FollowPage runs the commands below a heading, and compares their output with the page.
func (r PageReader) FollowPage(name, heading string) {
	r.T.Helper()
	page, err := os.ReadFile(filepath.Join(r.Docs, name))
	if err != nil {
		r.T.Fatal(err)
	}
	steps, err := manual.Section(string(page), heading)
	if err != nil {
		r.T.Fatal(err)
	}

	changes := slices.Concat(r.Changes, []string{"--yes", "--yes --settle 2s"})
	defineTidal := "tidal() { " + shelltext.Join([]string{rig.Binary(r.T)}) + ` "$@"; }` + "\n"
	for _, step := range steps {
		shell := exec.CommandContext(r.T.Context(), "bash", "-ec", defineTidal+strings.NewReplacer(changes...).Replace(step.Commands))
		shell.Env = r.Environment
		shell.SysProcAttr = harness.DieWithParent()

		output, runErr := shell.CombinedOutput()
		if runErr != nil {
			r.T.Fatalf("%s, %s: %v\n%s", name, heading, runErr, output)
		}
		if err = step.Compare(string(output)); err != nil {
			r.T.Errorf("%s, %s: %v", name, heading, err)
		}
	}
}
