package pooler_test

// This test measures how long the clients of a hold wait, and for what.

import (
	"encoding/json"
	"os/exec"
	"runtime"
	"strings"
	"testing"
	"time"

	"tidal/cmd/tidal/e2e/harness/foreign"
	"tidal/cmd/tidal/e2e/tier"
	"tidal/roll/reports"
)

func TestHoldCostsLittleBeyondPatronisSwitchover(t *testing.T) {
	lab := newLaboratory(t)
	beforeHAProxy := lab.startPoolerBeforeHAProxy(t)

	t.Run("quiet", func(t *testing.T) {
		hold := measureHolds(t, lab, beforeHAProxy)
		tier.Goal(t, "the longest hold", time.Duration(hold.TotalMS)*time.Millisecond, 2*time.Second)
	})

	t.Run("busy", func(t *testing.T) {
		occupyProcessors(t)
		measureHolds(t, lab, beforeHAProxy)
	})

	// This comes last, because PgBouncer remembers its failed logins.
	t.Run("control-with-patronictl", func(t *testing.T) {
		s := lab.newSwitchoverScene(t, beforeHAProxy)
		s.formerLeader.mustRun(t, "patronictl", "--config-file", s.formerLeader.path("patroni.yml"), "switchover", "--force", "--candidate", s.successor.name)

		if felt := s.applications[0].finish(t); felt.failedCount == 0 {
			t.Error("no query has failed without a hold")
		}
	})
}

// measureHolds moves the leadership some times with the manual's hooks, and returns the longest hold.
func measureHolds(t *testing.T, lab *laboratory, held *pooler) *reports.Hold {
	t.Helper()

	var longest *reports.Hold
	for range tier.Pick(t, 1, 3, 10) {
		s := lab.newSwitchoverScene(t, held)
		s.operator.copyHooksFromManual(t, "master_direct")
		output := s.operator.startSwitchover(t, s.successor, "-o", "json").awaitExit(t, foreign.ExitOfDoneRoll)
		hold := parseReportedHold(t, output)
		felt := s.applications[0].finish(t)
		felt.requireNoFailure(t)

		tier.Figuref(t, "%s; the slowest query took %s", hold.Describe(), felt.longestWait.Round(time.Millisecond))
		tier.Goal(t, "tidal's part", time.Duration(hold.TidalMS)*time.Millisecond, 500*time.Millisecond)
		if min(hold.TransactionsMS, hold.RouteMS) < 0 || min(hold.SystemMS, hold.TidalMS) <= 0 {
			t.Errorf("the parts of the hold are %+v", hold)
		}
		longest = reports.LongerHold(longest, hold)
	}
	return longest
}

// occupyProcessors runs eight endless loops for each processor, until the test ends.
func occupyProcessors(t *testing.T) {
	t.Helper()

	for range 8 * runtime.NumCPU() {
		loop := exec.CommandContext(t.Context(), "sh", "-c", "while :; do :; done")
		if err := loop.Start(); err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = loop.Wait() }) // The end of the test has killed it.
	}
}

// parseReportedHold reads the output of a roll with `-o json`.
func parseReportedHold(t *testing.T, output string) *reports.Hold {
	t.Helper()

	for line := range strings.Lines(output) {
		// The lines of stderr are no JSON.
		var report reports.Report
		if err := json.Unmarshal([]byte(line), &report); err == nil && report.LongestHold != nil {
			return report.LongestHold
		}
	}

	t.Fatalf("the report has no hold:\n%s", output)
	return nil
}
