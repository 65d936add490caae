package operate

import (
	"testing"
	"time"

	"tidal/node/api"
	"tidal/roll/plans"
)

func TestOnlyAFinishedRollbackMarksAnUpgradeAsRolledBack(t *testing.T) {
	upgraded := api.Roll{ID: 1, Plan: []byte(`{"options":{"binary":"new"}}`)}
	for status, want := range map[api.RollStatus]uint64{
		api.RollRunning: 0,
		api.RollPaused:  0,
		api.RollAborted: 0,
		api.RollDone:    2,
	} {
		rollback := api.Roll{ID: 2, Status: status, Plan: []byte(`{"options":{"binary":"old","undoes":1}}`)}
		got := PurposeOf(&upgraded, rollback)
		if got.RolledBackBy != want {
			t.Errorf("with a rollback that is %s, rolled_back_by is %d, want %d", status, got.RolledBackBy, want)
		}
	}
}

// A roll that undoes another one installs its binary on all nodes at once. The return to the
// newer binary must not do so, because that binary may be the reason for the first rollback.
func TestReversalOfARollbackRunsOnTrial(t *testing.T) {
	plan := &plans.Plan{Options: plans.Options{Binary: "old", Back: true, Undoes: 1}}
	way := wayBack{targets: map[string]plans.Target{"a": {Binary: "new"}}}
	got := optionsToUndo(upgrade{Plan: plan, id: 2}, way, plans.Options{Settle: 10 * time.Second})
	if got.Binary != "new" || got.Undoes != 0 || got.Trial != 30*time.Second {
		t.Errorf("the roll to %q undoes roll %d with a trial of %v, want an ordinary upgrade", got.Binary, got.Undoes, got.Trial)
	}
}
