package roll_test

import (
	"errors"
	"strings"
	"testing"
	"testing/synctest"

	"tidal/roll"
	"tidal/roll/clusterview"
	"tidal/roll/plans"
)

func TestHintAfterANodeHasJoinedNamesAWayOnThatWorks(t *testing.T) {
	for want, options := range map[string]plans.Options{
		"end the roll with `tidal roll abort`, and start a new one": {},
		"repeat `tidal roll rollback`":                              {Undoes: 7},
	} {
		synctest.Test(t, func(t *testing.T) {
			s := newFakeCluster()
			_, err := s.run(t, options, func(*roll.Runner) {
				s.view.Nodes = append(s.view.Nodes, clusterview.Node{ID: "d", Incarnation: "d.1.00000001"})
			})

			trouble, isPaused := errors.AsType[*roll.TroubleError](err)
			if !isPaused {
				t.Fatalf("the roll has not paused: %v", err)
			}
			namesRefusedCommand := strings.Contains(trouble.Hint, "--dry-run") || strings.Contains(trouble.Hint, "roll resume")
			if !strings.Contains(trouble.Hint, want) || namesRefusedCommand {
				t.Errorf("the hint is %q, and should say %q", trouble.Hint, want)
			}
		})
	}
}

func TestHintThatNeedsAnotherRollSaysHowToStartOne(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newFakeCluster()
		_, err := s.run(t, plans.Options{Only: []string{"b"}}, func(*roll.Runner) { s.nodeLocked("c").Wrong = []string{"it starts"} })

		trouble, isPaused := errors.AsType[*roll.TroubleError](err)
		if !isPaused || !strings.Contains(trouble.Hint, "roll it first") || !strings.Contains(trouble.Hint, "tidal roll abort") {
			t.Errorf("the roll has ended with %#v", err)
		}
	})
}
