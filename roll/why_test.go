package roll_test

import (
	"context"
	"encoding/json"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"
	"unicode/utf8"

	"tidal/node/api"
	"tidal/roll"
	"tidal/roll/plans"
	"tidal/roll/remote"
)

// The reason for a pause reaches the journal even if it is too long or invalid UTF-8.
func TestLongOrInvalidPauseReasonReachesJournal(t *testing.T) {
	for _, long := range []string{"ä", "…", "\U0001F525", "\xff"} {
		for begin := range len(long) {
			synctest.Test(t, func(t *testing.T) {
				s := newFakeCluster()
				_, err := s.run(t, plans.Options{}, func(r *roll.Runner) {
					r.Before = func(context.Context, string) error {
						return errors.New(strings.Repeat("x", begin) + strings.Repeat(long, api.MaxRollText/len(long)))
					}
				})
				if err == nil || s.roll.Status != api.RollPaused {
					t.Fatalf("%+v, %v", s.roll, err)
				}
				sent, err := json.Marshal(api.RollChange{Status: s.roll.Status, Why: s.roll.Why})
				if err != nil {
					t.Fatal(err)
				}
				var came api.RollChange
				if err = json.Unmarshal(sent, &came); err != nil {
					t.Fatal(err)
				}
				if err = came.Check(api.RollEnd); err != nil || (utf8.ValidString(long) && len(came.Why) < api.MaxRollText-3) {
					t.Errorf("%q from %d: the journal has %d bytes of why, %v", long, begin, len(came.Why), err)
				}
			})
		}
	}
}

func TestErrorOfNodeOmitsFailedCommandOfAnother(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newFakeCluster()
		s.restarts = func(s *fakeCluster, id string) error {
			if id == "b" {
				return &remote.CommandError{Command: "delete the pod", Output: "broken pipe", Err: errors.New("no answer")}
			}
			s.away[id] = time.Time{}
			return nil
		}
		_, err := s.run(t, plans.Options{}, func(r *roll.Runner) { r.Plan.Options.Driver = plans.DriverKubernetes })
		if err == nil || !strings.Contains(err.Error(), "node c to come back") || strings.Contains(err.Error(), "broken pipe") {
			t.Errorf("restarted %v: %v", s.touched, err)
		}
	})
}
