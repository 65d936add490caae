package operate

import (
	"testing"

	"tidal/roll/checks"
	"tidal/roll/pending"
	"tidal/roll/plans"
)

func TestQuestionTakesOverUnnamedChangesWithoutTheCommandLine(t *testing.T) {
	for asksPerson, level := range map[bool]checks.Level{false: checks.Block, true: checks.Warn} {
		w := &Session{cluster: storeCluster{}, Caller: Caller{AsksPerson: asksPerson, CommandLine: []string{"tidal", "roll", "--hook-before", "notify SECRET"}}}
		p := &plans.Plan{}
		w.planChanges(p, &pending.Summary{Changes: []pending.Change{{File: "/etc/db.conf", Settings: []string{"limit"}}}})
		w.leaveChangesToQuestion(p)

		// A plan that blocks never reaches the journal, so only that one may repeat the command line.
		if got := p.Checks[0]; got.Level != level || (got.Hint == "") != asksPerson {
			t.Errorf("with AsksPerson %t, the check is %+v", asksPerson, got)
		}
	}
}
