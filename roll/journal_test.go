package roll_test

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"tidal/node/api"
	"tidal/roll"
	"tidal/roll/plans"
)

func TestRollStopsAtStateJournalCannotRecord(t *testing.T) {
	for i, state := range roll.States() {
		synctest.Test(t, func(t *testing.T) {
			s := newFakeCluster()
			s.notes = func(a api.RollAction, c api.RollChange) error {
				if a == api.RollNote && c.State == string(state) {
					return errors.New("no quorum")
				}
				return nil
			}
			_, err := s.run(t, plans.Options{}, nil)
			if err == nil || !strings.Contains(err.Error(), "the journal could not record the state "+string(state)+" of node b: no quorum") {
				t.Errorf("in state %s: %v", state, err)
			}
			if s.roll.Status != api.RollPaused {
				t.Errorf("in state %s the roll is %s", state, s.roll.Status)
			}
			if len(s.journal) != i {
				t.Errorf("noted before %s: %v", state, s.journal)
			}
		})
	}
}

// A write with an unknown outcome is retried, and stops the roll
// only if it is never answered.
func TestJournalWriteWithUnknownOutcomeIsRetried(t *testing.T) {
	lost := &api.Error{Code: api.CodeOutcomeUnknown, Message: "no answer came"}
	for _, c := range []struct {
		answer error
		lost   int
		paused bool
	}{{lost, 3, false}, {context.DeadlineExceeded, 3, false}, {lost, 4, true}, {context.DeadlineExceeded, 4, true}} {
		synctest.Test(t, func(t *testing.T) {
			s := newFakeCluster()
			told := 0
			s.notes = func(a api.RollAction, n api.RollChange) error {
				if a == api.RollNote && n.Node == "c" && n.State == string(roll.StateDrain) {
					told++
					if told <= c.lost {
						return c.answer
					}
				}
				return nil
			}
			_, err := s.run(t, plans.Options{}, nil)
			if paused := s.roll.Status == api.RollPaused; paused != c.paused || paused != (err != nil) {
				t.Errorf("%d times %v: %s, %v", c.lost, c.answer, s.roll.Status, err)
			}
			if !c.paused {
				s.wantTouched(t, "b", "c", "a")
			}
		})
	}
}

// A suspended operator that times out after losing its roll gets ErrTaken.
// A hint to resume would point at another operator's roll.
func TestSuspendedOperatorThatLostRollGetsErrTaken(t *testing.T) {
	for _, code := range []api.Code{api.CodeStaleEpoch, api.CodeConflict, api.CodeRollNotFound} {
		for _, first := range []api.RollAction{api.RollEnd, api.RollNote, api.RollRenew} {
			synctest.Test(t, func(t *testing.T) {
				s := newFakeCluster()
				s.restarts = func(s *fakeCluster, id string) error {
					s.away[id] = time.Time{} // it does not come back
					return nil
				}
				over := false // from when on the journal answers so
				s.notes = func(a api.RollAction, _ api.RollChange) error {
					if a == first && len(s.touched) > 0 {
						over = true
					}
					if over {
						return &api.Error{Code: code, Message: "over"}
					}
					return nil
				}
				if first == api.RollNote {
					s.restarts = nil
				}
				began := time.Now()
				_, err := s.run(t, plans.Options{}, nil)
				if !errors.Is(err, roll.ErrTaken) || errors.As(err, new(*roll.TroubleError)) {
					t.Errorf("%s is answered %s: %v", first, code, err)
				}
				if took := time.Since(began); first != api.RollEnd && took > 10*time.Second {
					t.Errorf("%s is answered %s: it ended after %s", first, code, took)
				}
			})
		}
	}
}

// A failure to record the end is reported with a hint, since the lock
// stays held.
func TestUnrecordedEndIsReportedWithHint(t *testing.T) {
	for _, tc := range []struct {
		ask  string
		hint string
	}{{"", "then `tidal roll resume`, which records that the roll is done"}, {api.RollAskAbort, "then `tidal roll abort`"}} {
		synctest.Test(t, func(t *testing.T) {
			s := newFakeCluster()
			s.roll.Ask = tc.ask
			s.notes = func(a api.RollAction, _ api.RollChange) error {
				if a == api.RollEnd {
					return errors.New("no quorum")
				}
				return nil
			}
			report, err := s.run(t, plans.Options{}, nil)
			if err == nil || !strings.Contains(err.Error(), "the journal could not be updated, and still shows the roll as running: no quorum") || report == nil {
				t.Errorf("%+v, %v", report, err)
			}
			if untold, ok := errors.AsType[*roll.UntoldError](err); !ok || !strings.Contains(untold.Hint, tc.hint) {
				t.Errorf("%v has no hint that says: %s", err, tc.hint)
			}
			if aborted := errors.Is(err, roll.ErrAborted); aborted != (tc.ask != "") {
				t.Errorf("asked to %q: %v", tc.ask, err)
			}
			if tc.ask == "" {
				s.wantTouched(t, "b", "c", "a")
			}
		})
	}
}

// The record says which incarnation was told to restart. Without it, the node could be restarted twice.
func TestRollIsNotResumedFromADamagedRecordOfANode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newFakeCluster()
		s.roll.Nodes = []api.RollNode{{Node: "b", State: string(roll.StateStop), Data: []byte(`{"before":7}`)}}

		_, err := s.run(t, plans.Options{}, nil)
		if err == nil || !strings.Contains(err.Error(), "read the journal of node b") {
			t.Errorf("got %v", err)
		}
		s.wantTouched(t)
	})
}
