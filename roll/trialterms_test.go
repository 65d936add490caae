package roll_test

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"tidal/node/rules/trial"
	"tidal/roll"
)

func TestGuardGetsHalfOfTheStallTimeButAtLeastTenSeconds(t *testing.T) {
	patienceByStall := map[time.Duration]time.Duration{
		16 * time.Second: 10 * time.Second,
		10 * time.Minute: 5 * time.Minute,
	}
	for stall, want := range patienceByStall {
		synctest.Test(t, func(t *testing.T) {
			s := newSupervised(t, "old", upgradeOptions())
			s.plan.Options.Stall = stall
			_, err := s.takeOver(t, 0)
			if err != nil {
				t.Fatal(err)
			}
			terms := trial.Requested(s.roll.Nodes[0].Data)
			if terms.Patience != want {
				t.Errorf("with --stall %v the guard waits for %v, want %v", stall, terms.Patience, want)
			}
		})
	}
}

// The report of a pause stays in the journal after a resume. It must not excuse a later crash,
// which nobody has seen because the resumed command has died.
func TestEarlierPauseDoesNotExcuseASecondFailedTrial(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSupervised(t, "old", upgradeOptions())
		s.lifetime = map[string]time.Duration{"b": 20 * time.Second}
		_, err := s.takeOver(t, 0)
		wantPause(t, err, "failed its trial on node b", "tidal roll rollback")

		// The operator resumes, and dies at the end of the second upgrade of node b.
		s.lifetime = nil
		_, err = s.takeOver(t, len(s.journal)+len(roll.States()))
		if !errors.Is(err, context.Canceled) {
			t.Fatalf("the resumed roll ends with %v, want the death of its operator", err)
		}

		// The new binary crashes again, and the supervisor starts the old one.
		s.running["b"] = "old"
		s.crashAt["b"] = time.Now()

		_, err = s.takeOver(t, 0)
		wantPause(t, err, "node b", "tidal roll rollback")
		s.wantTouched(t, "b", "b")
	})
}
