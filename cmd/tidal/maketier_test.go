package main_test

import (
	"os/exec"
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
