package roll_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"tidal/node/api"
	"tidal/roll"
	"tidal/roll/internal/facts"
	"tidal/roll/plans"
	"tidal/roll/reports"
)

// clusterWithFacts is a fakeCluster whose nodes have the facts that a function names.
type clusterWithFacts struct {
	*fakeCluster

	factsOf func(hasRestarted bool) facts.Set
	// isExplained stands for a loss in the whole cluster. It may be nil.
	isExplained func(facts.Missing) bool
}

func (c *clusterWithFacts) Capabilities() roll.Capabilities {
	return roll.Capabilities{Facts: factSource{c}}
}

type factSource struct{ *clusterWithFacts }

func (s factSource) Facts(_ context.Context, node string) facts.Set {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.factsOf(s.starts[node] > 1)
}

func (s factSource) Unexplained(_ context.Context, _ string, missing []facts.Missing) []facts.Missing {
	if s.isExplained == nil {
		return missing
	}
	return slices.DeleteFunc(missing, s.isExplained)
}

func changingFacts(before, after facts.Set) *clusterWithFacts {
	return &clusterWithFacts{fakeCluster: newFakeCluster(), factsOf: func(hasRestarted bool) facts.Set {
		if hasRestarted {
			return after
		}
		return before
	}}
}

func (c *clusterWithFacts) roll(t *testing.T, acceptsLoss bool) (*reports.Report, error) {
	t.Helper()
	defer c.next()
	return c.run(t, plans.Options{}, func(r *roll.Runner) {
		r.System = c
		r.AcceptLoss = acceptsLoss
	})
}

func setOf(all ...facts.Fact) facts.Set { return facts.Set{Facts: all} }

func user(name string) facts.Fact { return facts.Fact{Kind: "users", Name: "the user " + name} }

func password(secret string) facts.Fact {
	return facts.Fact{Kind: "passwords", Name: "the password of app", Secret: secret}
}

func streamAt(sequence int64) facts.Fact {
	return facts.Fact{Kind: "streams", Name: "the stream A", Level: sequence}
}

func unreadUsers() facts.Set {
	return facts.Set{Unread: []facts.Unread{{Kind: "users", Why: "tidal needs the right +acl"}}}
}

func manyUsers() (set facts.Set) {
	for i := range 2000 {
		set.Facts = append(set.Facts, user(fmt.Sprint(i)))
	}
	return set
}

func TestLossPausesTheRollUntilItIsAccepted(t *testing.T) {
	for why, test := range map[string]struct{ before, after facts.Set }{
		"has lost the user app":              {setOf(user("ops"), user("app")), setOf(user("ops"), user("new"))},
		"it was at 9, and is at 8 now":       {setOf(streamAt(9)), setOf(streamAt(8))},
		"the password of app (it has anothe": {setOf(password("SECRET1")), setOf(password("SECRET2"))},
		"the means to read its users":        {setOf(user("app")), unreadUsers()},
		"the user 24; and 1975 more":         {manyUsers(), setOf()},
		"has lost the user 1999":             {manyUsers(), setOf(manyUsers().Facts[:1999]...)},
	} {
		synctest.Test(t, func(t *testing.T) {
			c := changingFacts(test.before, test.after)
			c.notes = func(action api.RollAction, change api.RollChange) error {
				if strings.Contains(string(change.Data), "SECRET") {
					t.Errorf("the journal has a secret: %s", change.Data)
				}
				return change.Check(action)
			}

			// The flag accepts only what the operator has been told.
			_, err := c.roll(t, true)
			wantPause(t, err, why, "--accept-loss")
			_, err = c.roll(t, false)
			wantPause(t, err, "node b is back, but has lost", "--accept-loss")
			c.wantTouched(t, "b")

			report, err := c.roll(t, true)
			if err != nil || len(report.AcceptedLosses) == 0 {
				t.Fatalf("%s: after the loss was accepted: %+v, %v", why, report, err)
			}
			c.wantTouched(t, "b", "c", "a")
		})
	}
}

func TestAcceptedLossCoversNoOtherLossAndOutlastsAPause(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := changingFacts(setOf(user("old"), user("app")), setOf(user("app")))
		_, err := c.roll(t, false)
		wantPause(t, err, "has lost the user old", "")

		c.restarts = func(*fakeCluster, string) error {
			c.factsOf = changingFacts(setOf(user("old"), user("app")), setOf()).factsOf
			return nil
		}
		_, err = c.roll(t, true)
		wantPause(t, err, "node c is back, but has lost the user app", "")

		c.restarts = nil
		c.factsOf = changingFacts(setOf(user("old"), user("app")), setOf(user("app"))).factsOf
		if _, err = c.roll(t, false); err != nil {
			t.Errorf("after the user app is back: %v", err)
		}
	})
}

func TestWhatIsNoLossPausesNoRoll(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		grown := changingFacts(setOf(streamAt(9), password("x")), setOf(streamAt(10), password("x"), user("new")))

		deletedEverywhere := changingFacts(setOf(streamAt(9)), setOf())
		deletedEverywhere.isExplained = func(facts.Missing) bool { return true }

		returnsLate := changingFacts(setOf(user("app")), setOf())
		var restartedAt time.Time
		returnsLate.restarts = func(*fakeCluster, string) error { restartedAt = time.Now(); return nil }
		returnsLate.factsOf = func(hasRestarted bool) facts.Set {
			if hasRestarted && time.Since(restartedAt) < 20*time.Second {
				return setOf()
			}
			return setOf(user("app"))
		}

		for _, c := range []*clusterWithFacts{grown, deletedEverywhere, returnsLate} {
			if report, err := c.roll(t, false); err != nil || len(report.NotCompared) > 0 {
				t.Errorf("%+v, %v", report, err)
			}
		}
	})
}

func TestLossThatThePlanListsPausesNoRoll(t *testing.T) {
	for subject, wantsPause := range map[string]bool{"stream A": false, "stream": true, "stream AB": true, "tream A": true} {
		synctest.Test(t, func(t *testing.T) {
			c := changingFacts(setOf(streamAt(9)), setOf())
			_, err := c.run(t, plans.Options{AllowDataLoss: true}, func(r *roll.Runner) {
				r.System = c
				r.Plan.Losses = []plans.Harm{{Subject: subject}}
			})
			if (err != nil) != wantsPause {
				t.Errorf("the plan lists %q: %v", subject, err)
			}
		})
	}
}

func TestWhatCannotBeReadIsReportedAsNotCompared(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		report, err := changingFacts(unreadUsers(), unreadUsers()).roll(t, false)
		wanted := []string{"on b, c, a: the users, because tidal needs the right +acl"}
		if err != nil || !slices.Equal(report.NotCompared, wanted) {
			t.Errorf("%q, %v", report.NotCompared, err)
		}
	})
}

func TestRollThatWasKilledComparesWithItsJournal(t *testing.T) {
	for _, after := range []facts.Set{setOf(password("y")), setOf(user("app"), password("y"))} {
		synctest.Test(t, func(t *testing.T) {
			c := changingFacts(setOf(user("app"), password("x")), after)
			isKilled := false
			c.notes = func(_ api.RollAction, change api.RollChange) error {
				isKilled = isKilled || change.State == string(roll.StateStarted)
				if isKilled {
					return errors.New("the operator is gone")
				}
				return nil
			}
			c.roll(t, false)
			c.notes = nil

			// Later nodes have their secrets in memory, and pause the roll for those.
			report, err := c.roll(t, false)
			hasLostUser := len(after.Facts) == 1
			if strings.Contains(report.Why, "node b is back, but has lost the user app") != hasLostUser {
				t.Errorf("with %v: %v", after, err)
			}
			if !strings.Contains(fmt.Sprint(report.NotCompared), "on b: some values of the passwords") {
				t.Errorf("the report does not say what was not compared: %q", report.NotCompared)
			}
		})
	}
}

func TestLostPasswordStaysLostAfterALookThatCouldNotReadIt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		before := setOf(password("x"))
		changed := setOf(password("y"))
		unread := facts.Set{Unread: []facts.Unread{{Kind: "passwords", Why: "tidal needs the right +acl"}}}

		c := changingFacts(before, changed)
		_, err := c.roll(t, false)
		wantPause(t, err, "has lost the password of app", "")

		c.factsOf = changingFacts(before, unread).factsOf
		_, err = c.roll(t, false)
		wantPause(t, err, "the means to read its passwords", "")

		c.factsOf = changingFacts(before, changed).factsOf
		_, err = c.roll(t, false)
		wantPause(t, err, "node b is back, but has lost the password of app", "")
		c.wantTouched(t, "b")
	})
}

func TestOperatorMayChangeANodeThatThePausedRollHasNotTouched(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := changingFacts(setOf(user("old")), setOf())
		_, err := c.run(t, plans.Options{}, func(r *roll.Runner) {
			r.System = c
			new(countingStore).withCanary(false)(r) // A pause writes the canary's record, and the node's facts with it.
			r.Before = func(context.Context, string) error { return errors.New("no") }
		})
		wantPause(t, err, "the hook before node b", "")
		c.next()

		c.factsOf = changingFacts(setOf(), setOf()).factsOf
		if _, err = c.roll(t, false); err != nil {
			t.Errorf("after the operator has deleted the user: %v", err)
		}
	})
}

func TestSecondAttemptAtANodeComparesWithTheNotesOfTheFirst(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := changingFacts(setOf(user("app")), setOf())
		c.restarts = func(s *fakeCluster, id string) error {
			delete(s.away, id)
			s.nodeLocked(id).Incarnation = id + ".1.00000001"
			return &api.Error{Code: api.CodeCheckFailed, Message: "no such file"}
		}
		_, err := c.roll(t, false)
		wantPause(t, err, "node b was not restarted", "")

		// The real journals keep the steps of each node, and the fake one does not.
		c.fakeCluster.roll.Nodes[0].Steps = []api.RollStep{{State: string(roll.StateClaim)}}

		// The first attempt has cost the node its user, as the restart in a handover may.
		c.restarts = nil
		c.factsOf = changingFacts(setOf(), setOf()).factsOf
		_, err = c.roll(t, false)
		wantPause(t, err, "node b is back, but has lost the user app", "")
	})
}

func TestServiceThatDoesNotReturnFromARebootPausesTheRoll(t *testing.T) {
	rebooted := filepath.Join(t.TempDir(), "rebooted")
	onlySSH(t, `case $* in
		*ip_local_port_range*)
			echo random 32768 60999
			[ -e `+rebooted+` ] || echo 00000000 6432 disabled pgbouncer.service pgbouncer
			exit 10 ;;
		*reboot) : >`+rebooted+` ;;
		*) exit 11 ;;
		esac`)

	synctest.Test(t, func(t *testing.T) {
		s := newFakeCluster()
		s.nodeLocked("b").Address = "https://b.invalid:8433"
		s.views = func(s *fakeCluster) error {
			if _, err := os.Stat(rebooted); err == nil && s.starts["b"] == 1 {
				s.away["b"] = time.Now()
				delete(s.claimed, "b")
			}
			return nil
		}

		options := plans.Options{Only: []string{"b"}, Driver: plans.DriverExec, Preset: plans.PresetReboot, Stall: 5 * time.Second}
		_, err := s.run(t, options, func(r *roll.Runner) {
			r.Driver = &roll.Exec{Preset: plans.PresetReboot, Command: roll.Preset(plans.PresetReboot), Cluster: s, Limit: time.Minute}
		})
		wantPause(t, err, "has lost the network port 6432 of pgbouncer.service", "--accept-loss")
	})
}
