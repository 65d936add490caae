package roll_test

import (
	"context"
	"errors"
	"slices"
	"testing"
	"testing/synctest"

	"tidal/roll"
)

func TestNodeThatNoRestartCanUpdateIsLeftRunningAndReported(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newFakeCluster()
		lowered := roll.Outdated{Why: "a pending restart", Procedure: "Restart the primary first"}

		report, err := s.run(t, roll.Options{If: roll.ConditionOutdated}, func(r *roll.Runner) {
			r.Outdated = func(context.Context, string) (roll.Outdated, error) { return lowered, nil }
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

		report, err := s.run(t, roll.Options{Only: []string{"a"}}, func(r *roll.Runner) {
			r.Outdated = func(context.Context, string) (roll.Outdated, error) { return roll.Outdated{}, errors.New("no answer") }
		})

		if want := []roll.OutdatedNode{{Node: "a", Unknown: "no answer"}}; err != nil || !slices.Equal(report.Outdated, want) {
			t.Errorf("%v: %+v", err, report)
		}
	})
}
