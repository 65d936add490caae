package rig

import (
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"testing"

	"tidal/cmd/tidal/e2e/harness"
)

// Recipe returns the operator's file that a binary generates for another system. Its one context has the name of the
// profile. The binary is the one under test, or a release.
func Recipe(t *testing.T, binary, profile string, flags ...string) string {
	t.Helper()
	flags = slices.Concat([]string{"--profile", profile}, flags)

	// The oldest releases in the controls cannot write a recipe, and only print it.
	if binary != Binary(t) {
		text, err := harness.Output(t.Context(), binary, slices.Concat([]string{"roll", "init"}, flags)...)
		if err != nil {
			t.Fatal(err)
		}
		return text
	}

	path := filepath.Join(t.TempDir(), "config.toml")
	command := exec.CommandContext(t.Context(), binary, slices.Concat([]string{"context", "add", profile}, flags)...)
	command.Env = append(harness.Environment(), "TIDAL_CONFIG="+path)
	if output, err := command.CombinedOutput(); err != nil {
		t.Fatalf("context add %q: %v\n%s", flags, err, output)
	}

	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}
