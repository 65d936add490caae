package roll_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"tidal/node/api"
	"tidal/roll"
	"tidal/roll/clusterview"
	"tidal/roll/plans"
)

func TestNodeThatMissesOnePollIsStillDrained(t *testing.T) {
	for _, at := range []roll.State{roll.StateCheck, roll.StatePeersAcked} {
		synctest.Test(t, func(t *testing.T) {
			s := newFakeCluster()
			missed := 0
			s.views = func(s *fakeCluster) error {
				s.nodeLocked("c").Silent = ""
				if s.last() == "c "+string(at) && missed == 0 {
					missed++
					s.nodeLocked("c").Silent = "no route to host"
				}
				return nil
			}
			if _, err := s.run(t, plans.Options{}, func(r *roll.Runner) { r.Driver = epochBlindDriver{s} }); err != nil {
				t.Fatal(err)
			}
			if want := "c drain"; missed != 1 || !slices.Contains(s.journal, want) {
				t.Errorf("missed in %s %d times, the journal is %v", at, missed, s.journal)
			}
			s.wantTouched(t, "b", "c", "a")
		})
	}
}

// epochBlindDriver is a driver that does not check the roll's epoch.
type epochBlindDriver struct{ *fakeCluster }

func (c epochBlindDriver) Restart(ctx context.Context, n clusterview.Node, _ roll.Hold) error {
	return c.fakeCluster.Restart(ctx, n, roll.Hold{Epoch: c.epoch()})
}

// sees reports whether a node has a lease.
func (s *fakeCluster) sees(id string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.nodeLocked(id).Incarnation != ""
}

func (s *fakeCluster) epoch() uint64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.roll.Epoch
}

// Stale checks are repeated before the stop, whatever caused the delay.
func TestStaleChecksAreRepeatedBeforeStop(t *testing.T) {
	lose := func(s *fakeCluster) {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.nodeLocked("c").Incarnation = ""
	}
	for _, tc := range []struct {
		name   string
		change func(s *fakeCluster, r *roll.Runner)
	}{
		{"the journal", func(s *fakeCluster, r *roll.Runner) { r.Journal = slowJournal{s, lose} }},
		{"the terminal", func(s *fakeCluster, r *roll.Runner) {
			r.Say = func(e roll.Event) {
				if e.State == roll.StateStop {
					lose(s)
					<-time.After(20 * time.Second)
				}
			}
		}},
		{"the node", func(s *fakeCluster, r *roll.Runner) { r.Driver = busy{s, lose} }},
	} {
		synctest.Test(t, func(t *testing.T) {
			s := newFakeCluster()
			_, err := s.run(t, plans.Options{}, func(r *roll.Runner) {
				r.Driver = epochBlindDriver{s}
				tc.change(s, r)
			})
			if trouble, ok := errors.AsType[*roll.TroubleError](err); !ok || !strings.Contains(trouble.Why, "check budget blocks node b") {
				t.Errorf("%s: %v", tc.name, err)
			}
			s.wantTouched(t)
		})
	}
}

// slowJournal is a journal that takes its time for a node's stop, in which something happens.
type slowJournal struct {
	*fakeCluster

	happens func(s *fakeCluster)
}

func (j slowJournal) ChangeRoll(ctx context.Context, a api.RollAction, id uint64, c api.RollChange) (api.Roll, error) {
	if c.State == string(roll.StateStop) {
		j.happens(j.fakeCluster)
		<-time.After(7 * time.Second)
	}
	return j.fakeCluster.ChangeRoll(ctx, a, id, c)
}

// busy is a driver that is not ready for some seconds, in which something happens.
type busy struct {
	*fakeCluster

	happens func(s *fakeCluster)
}

func (b busy) Restart(ctx context.Context, n clusterview.Node, h roll.Hold) error {
	if b.sees("c") {
		b.happens(b.fakeCluster)
		<-time.After(6 * time.Second)
		return &api.Error{Code: api.CodeNotReady, Message: "not now"}
	}
	return b.fakeCluster.Restart(ctx, n, h)
}

// The runner checks its epoch before calling the driver, since a dead
// node cannot.
func TestEpochIsCheckedBeforeRestartOfDeadNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newFakeCluster()
		s.nodeLocked("b").Incarnation = ""
		_, err := s.run(t, plans.Options{Only: []string{"b"}}, func(r *roll.Runner) {
			r.Driver = epochBlindDriver{s}
			r.Say = func(e roll.Event) {
				if e.State == roll.StateStop {
					s.mu.Lock()
					s.roll.Epoch++
					s.mu.Unlock()
				}
			}
		})
		if !errors.Is(err, roll.ErrTaken) {
			t.Error(err)
		}
		s.wantTouched(t)
	})
}

func TestResumeRestartsNodeWithUnknownIncarnation(t *testing.T) {
	for _, up := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			s := newFakeCluster()
			if !up {
				s.nodeLocked("b").Incarnation = ""
			}
			data, err := json.Marshal(map[string]string{"before": ""})
			if err != nil {
				t.Fatal(err)
			}
			s.roll.Nodes = []api.RollNode{{Node: "b", State: string(roll.StateStop), Data: data}}
			if _, err := s.run(t, plans.Options{Only: []string{"b"}}, nil); err != nil {
				t.Error(err)
			}
			s.wantTouched(t, "b")
		})
	}
}

// A failed command pauses the roll if no known incarnation could
// prove the restart.
func TestFailedCommandForDeadNodePausesRoll(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newFakeCluster()
		s.nodeLocked("b").Incarnation = ""
		_, err := s.run(t, plans.Options{}, func(r *roll.Runner) { r.Driver = failing{s} })
		if trouble, ok := errors.AsType[*roll.TroubleError](err); !ok || !strings.Contains(trouble.Why, "the command for node b failed, and its previous boot id is unknown") {
			t.Error(err)
		}
		s.wantTouched(t, "b")
	})
}

// Changing error texts of another unhealthy node are no progress.
func TestChangingErrorTextsAreNoProgress(t *testing.T) {
	for _, how := range []func(n *clusterview.Node, i int){
		func(n *clusterview.Node, i int) { n.Silent = fmt.Sprintf("reset, attempt %x", 1<<40-i) },
		func(n *clusterview.Node, i int) {
			n.Wrong = []string{fmt.Sprintf("its disk has stood still for %d.%d s", i/10, i%10)}
		},
		func(n *clusterview.Node, i int) {
			n.Wrong = []string{fmt.Sprintf("from port %d: no", 40000+i*7919%20000)}
		},
	} {
		synctest.Test(t, func(t *testing.T) {
			s := newFakeCluster()
			i := 0
			s.views = func(s *fakeCluster) error {
				if len(s.touched) == 1 && s.last() == "c check" {
					i++
					how(s.nodeLocked("a"), i)
				}
				return nil
			}
			began := time.Now()
			_, err := s.run(t, plans.Options{}, nil)
			trouble, ok := errors.AsType[*roll.TroubleError](err)
			if took := time.Since(began); !ok || !strings.Contains(trouble.Why, "check budget blocks node c") || took > 10*time.Minute {
				t.Errorf("after %s: %v", took, err)
			}
		})
	}
}

// No node is restarted while the journal cannot confirm the lock.
func TestNoRestartWhileLockIsUnconfirmed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newFakeCluster()
		var dark, told time.Time
		s.notes = func(a api.RollAction, c api.RollChange) error {
			if c.State == string(roll.StateStop) && dark.IsZero() {
				dark = time.Now().Add(3 * time.Second)
			}
			if a == api.RollRenew && time.Now().Before(dark) {
				return &api.Error{Code: api.CodeOutcomeUnknown, Message: "no leader"}
			}
			return nil
		}
		s.restarts = func(*fakeCluster, string) error { told = time.Now(); return nil }
		if _, err := s.run(t, plans.Options{Only: []string{"b"}}, nil); err != nil {
			t.Fatal(err)
		}
		if told.Before(dark) {
			t.Errorf("the driver was called for %s before the journal answered", dark.Sub(told))
		}
	})
}
