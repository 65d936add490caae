package roll_test

import (
	"context"
	"errors"
	"slices"
	"testing"
	"testing/synctest"

	"tidal/roll"
	"tidal/roll/plans"
	"tidal/roll/reports"
)

func TestNodeThatNoRestartCanUpdateIsLeftRunningAndReported(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newFakeCluster()
		lowered := reports.Outdated{Why: "a pending restart", Procedure: "Restart the primary first"}

		report, err := s.run(t, plans.Options{If: plans.ConditionOutdated}, func(r *roll.Runner) {
			r.Outdated = func(context.Context, string) (reports.Outdated, error) { return lowered, nil }
		})

		s.wantTouched(t)
		if err != nil || len(report.Outdated) != 3 || report.Outdated[0].Outdated != lowered {
			t.Errorf("%v: %+v", err, report)
		}
	})
}

func TestNodeThatCannotBeAskedAtTheEndIsReportedUnlessItWasSkipped(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newFakeCluster()

		report, err := s.run(t, plans.Options{Only: []string{"a"}}, func(r *roll.Runner) {
			r.Outdated = func(context.Context, string) (reports.Outdated, error) {
				return reports.Outdated{}, errors.New("no answer")
			}
		})

		if want := []reports.OutdatedNode{{Node: "a", Unknown: "no answer"}}; err != nil || !slices.Equal(report.Outdated, want) {
			t.Errorf("%v: %+v", err, report)
		}
	})
}
