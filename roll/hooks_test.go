package roll_test

import (
	"context"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"tidal/roll"
	"tidal/roll/plans"
)

// runWithRestartingHook rolls with a hook After that restarts the node in hand, and returns at once.
// The function arrange then decides how the node comes back.
func (s *fakeCluster) runWithRestartingHook(t *testing.T, arrange func(id string)) (hooked []string, err error) {
	t.Helper()
	_, err = s.run(t, plans.Options{}, func(r *roll.Runner) {
		r.After = func(_ context.Context, id string) error {
			s.mu.Lock()
			defer s.mu.Unlock()
			hooked = append(hooked, id)
			s.nodeLocked(id).Incarnation = ""
			s.away[id] = time.Now().Add(5 * time.Second)
			arrange(id)
			return nil
		}
	})
	return hooked, err
}

func TestNodeThatTheHookRestartsSettlesAgainAndTheRollGoesOn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newFakeCluster()
		hooked, err := s.runWithRestartingHook(t, func(string) {})
		if err != nil || !slices.Equal(hooked, []string{"b", "c", "a"}) {
			t.Fatalf("the hook has run for %v: %v", hooked, err)
		}
		s.wantTouched(t, "b", "c", "a")

		afterHook := s.journal[slices.Index(s.journal, "b settled")+1:]
		want := []string{"b started", "b joined", "b level", "b owners-back", "b settled", "b done", "c check"}
		if !slices.Equal(afterHook[:len(want)], want) {
			t.Errorf("after the first hook, the journal is %v", afterHook)
		}
	})
}

func TestNodeThatStaysDownAfterTheHookPausesTheRoll(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newFakeCluster()
		_, err := s.runWithRestartingHook(t, func(id string) { s.away[id] = time.Time{} })
		wantPause(t, err, "node b to answer after the hook", "whether the hook has stopped the node")
		s.wantTouched(t, "b")
	})
}

func TestNodeThatIsNotReadyAfterTheHooksRestartIsNotDone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newFakeCluster()
		_, err := s.runWithRestartingHook(t, func(id string) { s.nodeLocked(id).Wrong = []string{"its disk is full"} })
		wantPause(t, err, "node b to catch up and be ready", "/health")
		s.wantTouched(t, "b")
	})
}
