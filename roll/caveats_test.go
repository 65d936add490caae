package roll_test

import (
	"strings"
	"testing"
	"testing/synctest"

	"tidal/roll"
)

func TestReportOfARunHasItsCaveats(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		report, err := newFakeCluster().run(t, roll.Options{}, func(r *roll.Runner) { r.Plan.Options.Driver = roll.DriverManual })
		if err != nil {
			t.Fatal(err)
		}
		if !strings.Contains(strings.Join(report.Caveats, "\n"), "cannot count refused connections") {
			t.Errorf("the caveats are %q", report.Caveats)
		}
	})
}
