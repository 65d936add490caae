package roll

import (
	"slices"
	"testing"

	"tidal/roll/checks"
	"tidal/roll/plans"
)

func TestPlanOfAnUpgradeNamesBothVersions(t *testing.T) {
	plan := &plans.Plan{Nodes: []plans.Planned{
		{Node: "a", Version: "0.7.0"}, {Node: "b", Version: "0.6.0"}, {Node: "c", Version: "0.7.0"}, {Node: "d", Version: "0.5.0", Skip: "excluded"},
	}}
	if notes := planNotes(plan); len(notes) > 0 {
		t.Errorf("a plain restart has the notes %q", notes)
	}

	plan.Options.Version = "0.8.0"
	if notes := planNotes(plan); !slices.Equal(notes, []string{"The nodes go from 0.6.0 and 0.7.0 to 0.8.0."}) {
		t.Errorf("an upgrade has the notes %q", notes)
	}
}

func TestCheckWithTwoResultsNamesTheNodeOfEach(t *testing.T) {
	plan := &plans.Plan{
		Nodes: []plans.Planned{{Node: "c", Set: 1}, {Node: "a", Set: 2}},
		Checks: []checks.Check{
			{Name: "quorum", Level: checks.OK, Detail: "it remains"},
			{Name: "links", Level: checks.OK, Detail: "they work"},
			{Name: "quorum", Level: checks.Block, Detail: "node a: it would be lost", IsOfLaterStop: true},
		},
	}

	for position, want := range []string{"for c: it remains", "they work", "node a: it would be lost"} {
		if got := detailInPlan(plan, plan.Checks[position]); got != want {
			t.Errorf("row %d says %q, want %q", position, got, want)
		}
	}
}

func TestPlanPrintsIncarnationsWithoutExponents(t *testing.T) {
	for incarnation, want := range map[string]string{"1.7983737767e+09": "1798373776.7", "0012345678e1": "0012345678e1", "": "-"} {
		if got := incarnationText(incarnation); got != want {
			t.Errorf("%q is printed as %q, want %q", incarnation, got, want)
		}
	}
}
