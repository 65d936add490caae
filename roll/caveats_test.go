package roll_test

import (
	"strings"
	"testing"
	"testing/synctest"

	"tidal/node/api"
	"tidal/roll"
	"tidal/roll/plans"
)

func TestReportOfARunHasItsCaveats(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		report, err := newFakeCluster().run(t, plans.Options{}, func(r *roll.Runner) { r.Plan.Options.Driver = plans.DriverManual })
		if err != nil {
			t.Fatal(err)
		}
		if !strings.Contains(strings.Join(report.Caveats, "\n"), "cannot count refused connections") {
			t.Errorf("the caveats are %q", report.Caveats)
		}
	})
}

func TestReportKeepsTheClosingsOfARunBeforeAPause(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := newFakeCluster()
		cluster.closings = 2
		if _, err := cluster.run(t, plans.Options{PauseAfter: 1}, nil); err == nil {
			t.Fatal("the roll has not paused")
		}
		cluster.roll.Epoch++
		cluster.roll.Status = api.RollRunning
		cluster.closings = 0

		report, err := cluster.run(t, plans.Options{}, nil)
		if err != nil {
			t.Fatal(err)
		}
		caveats := strings.Join(report.Caveats, "\n")
		if !strings.Contains(caveats, "node b closed 2 unused connections.") || !strings.Contains(caveats, "node b cut 2 stalled transfers.") {
			t.Errorf("the caveats are %q", report.Caveats)
		}
	})
}
