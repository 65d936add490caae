package view

import (
	"bytes"
	"strings"
	"testing"

	"tidal/cmd/tidal/internal/recipe"
	"tidal/cmd/tidal/internal/shell"
	"tidal/node/api"
	"tidal/roll"
)

func TestStatusInAPipeKeepsTheReleasedNameOfARollsStep(t *testing.T) {
	var report recipe.Report
	report.Roll = &api.Roll{ID: 1, Status: api.RollRunning, Nodes: []api.RollNode{{Node: "b", State: string(roll.StateSettled)}}}

	var printed bytes.Buffer
	if err := writeProbed(shell.App{Stdout: &printed}, &report); err != nil {
		t.Fatal(err)
	}

	if !strings.Contains(printed.String(), "is running; node b: settled\n") {
		t.Errorf("the status is:\n%s", &printed)
	}
}
