package pooler_test

// These tests roll a healthy cluster behind all layouts of poolers, with and without the hold.

import (
	"testing"
	"time"

	"tidal/cmd/tidal/e2e/harness/foreign"
	"tidal/cmd/tidal/e2e/tier"
)

func TestHeldRollsFailNoQuery(t *testing.T) {
	lab := newLaboratory(t)
	poolers := lab.startPoolersOfAllLayouts(t)
	operator := lab.newOperator(t, valuesForHold(poolers...)...)
	applications := lab.startApplications(t, poolers...)

	for range tier.Pick(t, 2, 2, 10) {
		formerLeader := lab.leader(t)
		output := operator.startRoll(t, "-o", "json").awaitExit(t, foreign.ExitOfDoneRoll)

		if lab.leader(t) == formerLeader {
			t.Fatalf("node %s still leads after a whole roll", formerLeader.name)
		}

		reported := parseReportedRoute(t, output)
		if reported.During.Attempts == 0 || reported.During.Failed > 0 {
			t.Errorf("the report has %+v, want attempts without a failure", reported)
		}
	}

	finishWithoutFailure(t, applications)
}

// Without the hold, the same laboratory must fail queries in each layout. The report must not hide that.
func TestControlDetectsFailedQueriesWithoutHoldAndReportShowsTheirGap(t *testing.T) {
	lab := newLaboratory(t)
	poolers := lab.startPoolersOfAllLayouts(t)
	measuredRoute := poolers[0].route()
	operator := lab.newOperator(t, valuesForRoute(measuredRoute)...)
	applications := lab.startApplications(t, poolers...)

	output := operator.startRoll(t, "--only", lab.leader(t).name, "--max-refusals", "1000", "-o", "json").
		awaitExit(t, foreign.ExitOfDoneRoll)

	var experiences []experience
	for _, each := range applications {
		felt := each.finish(t)
		if felt.failedCount == 0 {
			t.Errorf("route %s: no query has failed without the hold", felt.routeName)
		}
		experiences = append(experiences, felt)
	}

	reported := parseReportedRoute(t, output)
	if reported.Address != measuredRoute.address || reported.During.Failed == 0 {
		t.Errorf("the report has %+v, want failures on the route %s", reported, measuredRoute.address)
	}

	reportedGap := time.Duration(reported.During.LongestGapMS) * time.Millisecond
	tier.Figuref(t, "the report: %d of %d attempts failed, longest gap %v", reported.During.Failed, reported.During.Attempts, reportedGap)
	tier.Goal(t, "difference between the gaps of the report and the application", (reportedGap - experiences[0].longestGap).Abs(), time.Second)
}
