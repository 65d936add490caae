package listing

import (
	"bytes"
	"strings"
	"testing"

	"tidal/cmd/tidal/internal/console"
	"tidal/node/api"
	"tidal/roll"
	"tidal/roll/monitor"
)

func TestStatusInAPipeKeepsTheReleasedNameOfARollsStep(t *testing.T) {
	var report monitor.Report
	report.Roll = &api.Roll{ID: 1, Status: api.RollRunning, Nodes: []api.RollNode{{Node: "b", State: string(roll.StateSettled)}}}

	var printed bytes.Buffer
	if err := writeProbed(console.App{Stdout: &printed}, &report); err != nil {
		t.Fatal(err)
	}

	if !strings.Contains(printed.String(), "is running; node b: settled\n") {
		t.Errorf("the status is:\n%s", &printed)
	}
}
