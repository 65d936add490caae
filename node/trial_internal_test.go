package node

import (
	"testing"

	"tidal/node/api"
	"tidal/node/internal/placement/ready"
)

func TestTrialAdvancesWhileItOpensCatchesUpOrHasBeenReady(t *testing.T) {
	var progress trialProgress
	for i, x := range []struct {
		phase        ready.Phase
		step, reason string
		advances     bool
	}{
		{ready.Prepare, "at byte 1", "", true},
		{ready.Prepare, "at byte 2", "", true},
		{ready.Prepare, "at byte 2", "", false},
		{ready.Start, "", "", true},
		{ready.Start, "", "", false},
		{ready.Serving, "", "isolated", true},
		{ready.Serving, "", "isolated", false},
		{ready.Serving, "t is at 1", "table-behind", true},
		{ready.Serving, "t is at 1", "table-behind", false},
		{ready.Serving, "", "", true},
		{ready.Serving, "", "isolated", true},
	} {
		var reasons []api.Reason
		if x.reason != "" {
			reasons = []api.Reason{{Code: x.reason}}
		}
		if got := progress.observe(x.phase, x.step, reasons); got != x.advances {
			t.Errorf("observation %d, %+v: got %t", i, x, got)
		}
	}
}
