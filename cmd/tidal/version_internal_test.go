package main

import (
	"os"
	"strings"
	"testing"
)

func TestVersionNeedsNoGitTag(t *testing.T) {
	if got := version(); !strings.HasPrefix(got, "v"+release) {
		t.Errorf("the version is %q, want v%s", got, release)
	}
	for _, c := range [][3]string{
		{"0.3.0-devel", "", "v0.3.0-devel"},
		{"0.3.0-devel", "fa88c48-dirty", "v0.3.0-devel+fa88c48-dirty"},
		{"0.3.0", "fa88c48", "v0.3.0"},
	} {
		if got := sourceVersion(c[0], c[1]); got != c[2] {
			t.Errorf("%s at commit %q is %q, want %q", c[0], c[1], got, c[2])
		}
	}
}

func TestPackagesHaveTheVersionOfTheSource(t *testing.T) {
	number, _, development := strings.Cut(release, "-")
	template := release
	if development {
		template += ".{{ .Timestamp }}"
	}
	for file, want := range map[string]string{
		"goreleaser.yaml":                      `version_template: "` + template + `"`,
		"examples/kubernetes/chart/Chart.yaml": "\nversion: " + number + "\n",
	} {
		text, err := os.ReadFile("../../" + file)
		if err != nil || !strings.Contains(string(text), want) {
			t.Errorf("%s lacks %q: %v", file, want, err)
		}
	}
}
