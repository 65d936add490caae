package main_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// CI asks for the smoke tier. If make ignored that, CI would pass without running the slow tests.
func TestMakePassesTheChosenTierToTheRunner(t *testing.T) {
	dryRun := exec.CommandContext(t.Context(), "make", "--dry-run", "--directory", root, "test", "TIER=smoke")
	commands, err := dryRun.CombinedOutput()
	if err != nil {
		t.Fatalf("%s: %v\n%s", dryRun, err, commands)
	}
	if !strings.Contains(string(commands), "bin/runner smoke ") {
		t.Errorf("make would not run the smoke tier:\n%s", commands)
	}
}

// A build with the profile compiles every library again, so only the binaries that users run may take it.
func TestOnlyBinariesForUsersAreBuiltWithTheProfile(t *testing.T) {
	const profile = "cmd/tidal/packaging/default.pgo"
	for target, wantsProfile := range map[string]bool{"install": true, "figures": true, "build": false, "demo": false, "profile": false} {
		commands, err := exec.CommandContext(t.Context(), "make", "--dry-run", "--directory", root, target).CombinedOutput()
		if err != nil || strings.Contains(string(commands), "-pgo="+profile) != wantsProfile {
			t.Errorf("make %s: %v\n%s", target, err, commands)
		}
	}

	release, err := os.ReadFile(filepath.Join(root, "goreleaser.yaml"))
	if err != nil || !strings.Contains(string(release), "-pgo="+profile) {
		t.Errorf("a release is built without the profile: %v", err)
	}
	if _, err = os.Stat(filepath.Join(root, profile)); err != nil {
		t.Error(err)
	}
	if _, err = os.Stat(filepath.Join(root, "cmd/tidal/default.pgo")); err == nil {
		t.Error("Go would use cmd/tidal/default.pgo in every build and test")
	}
}
