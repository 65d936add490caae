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

// Each node passes through all recorded states, one node at a time, the leader last.
func TestRunTakesOneNodeAtATimeThroughAllStates(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newFakeCluster()
		report, err := s.run(t, plans.Options{}, nil)
		if err != nil || report.Status != "done" || s.roll.Status != api.RollDone {
			t.Fatalf("%+v, %v", report, err)
		}
		s.wantTouched(t, "b", "c", "a")
		var want []string
		for _, n := range []string{"b", "c", "a"} {
			for _, st := range roll.States() {
				want = append(want, n+" "+string(st))
			}
		}
		if !slices.Equal(s.journal, want) {
			t.Errorf("the journal is %v", s.journal)
		}
		if report.Nodes[0].ShutMS != 70 || report.LongestMS != 70 || report.Nodes[0].Unknown != "" {
			t.Errorf("the report is %+v", report)
		}
	})
}

// Any failure of a node pauses the roll with a reason and a hint, before another
// node is touched.
func TestNodeFailurePausesRollBeforeNextNode(t *testing.T) {
	back := func(after time.Duration, change func(n *clusterview.Node)) func(*fakeCluster, string) error {
		return func(s *fakeCluster, id string) error {
			s.away[id] = time.Now().Add(after)
			change(s.nodeLocked(id))
			return nil
		}
	}
	for _, tc := range []struct {
		name     string
		options  plans.Options
		restarts func(s *fakeCluster, id string) error
		views    func(s *fakeCluster) error
		why      string
	}{
		{name: "it does not come back", restarts: func(s *fakeCluster, id string) error { s.away[id] = time.Time{}; return nil }, why: "waited for node b to come back, and nothing moved for 30s: it has no lease"},
		{name: "it refuses", restarts: func(s *fakeCluster, id string) error {
			delete(s.away, id)
			s.nodeLocked(id).Incarnation = id + ".1.00000001"
			return &api.Error{Code: api.CodeCheckFailed, Message: "no such file"}
		}, why: "node b was not restarted: no such file"},
		{name: "it goes on as it was", restarts: func(s *fakeCluster, id string) error {
			delete(s.away, id)
			s.nodeLocked(id).Incarnation = id + ".1.00000001"
			return nil
		}, why: "its peers still see boot id b.1.00000001"},
		{name: "it has the wrong version", options: plans.Options{Version: "2.0"}, restarts: back(time.Second, func(*clusterview.Node) {}), why: "node b came back with version 1.0, and 2.0 is wanted"},
		{name: "it is never level", restarts: back(time.Second, func(n *clusterview.Node) { n.Wrong = []string{"table t: behind"} }), why: "nothing moved for 30s: table t: behind"},
		{name: "it flaps", views: func(s *fakeCluster) error {
			if s.starts["b"] == 2 && s.away["b"].IsZero() && len(s.touched) == 1 && strings.Contains(s.journal[len(s.journal)-1], "owners-back") {
				s.starts["b"]++
				s.nodeLocked("b").Incarnation = "b.3.00000001"
			}
			return nil
		}, why: "node b does not stay up"},
		{name: "the view is cut off", views: func(s *fakeCluster) error {
			if len(s.touched) == 1 {
				return &api.Error{Code: api.CodeNotReady, Message: "no quorum"}
			}
			return nil
		}, why: "incomplete view: no quorum"},
		{name: "the view is empty", views: func(s *fakeCluster) error {
			if len(s.touched) == 1 && s.starts["b"] == 2 {
				s.view.Nodes = nil
			}
			return nil
		}, why: "node b is no longer a member"},
		{name: "the view is partial", views: func(s *fakeCluster) error {
			if len(s.touched) == 1 && len(s.view.Nodes) == 3 && s.journal[len(s.journal)-1] == "b done" {
				s.view.Nodes = slices.Delete(s.view.Nodes, 0, 1)
			}
			return nil
		}, why: "check members blocks node c: incomplete: 2 of 3"},
		{name: "it is ready by fits and starts", views: func(s *fakeCluster) error {
			if s.starts["b"] == 2 {
				s.nodeLocked("b").Wrong = nil
				if s.last() == "b owners-back" && time.Now().Second()%2 == 0 {
					s.nodeLocked("b").Wrong = []string{"its disk stalls"}
				}
			}
			return nil
		}, why: "node b does not stay ready: it lost readiness 4 times; the last time: its disk stalls"},
		{name: "it goes to and fro", views: func(s *fakeCluster) error {
			if s.starts["b"] == 2 {
				s.nodeLocked("b").Wrong = []string{fmt.Sprintf("table t lacks %d entries", time.Now().Second()%2)}
			}
			return nil
		}, why: "waited for node b to catch up and be ready, and nothing moved for 30s: table t lacks"},
		{name: "the view comes and goes", views: func(s *fakeCluster) error {
			if s.starts["b"] == 2 {
				s.nodeLocked("b").Wrong = []string{"table t: behind"}
				if time.Now().Second()%2 == 0 {
					return &api.Error{Code: api.CodeNotReady, Message: "no quorum"}
				}
			}
			return nil
		}, why: "waited for node b to catch up and be ready, and nothing moved for 30s"},
		{name: "it is silent in ever other words", views: func(s *fakeCluster) error {
			if s.starts["b"] == 2 {
				s.nodeLocked("b").Silent = "read tcp 127.0.0.1: reset at " + time.Now().String()
			}
			return nil
		}, why: "nothing moved for 30s: read tcp 127.0.0.1"},
		{name: "the next one does not answer", views: func(s *fakeCluster) error {
			if s.last() == "c check" {
				s.nodeLocked("c").Silent = "no route to host"
			}
			return nil
		}, why: "node c has stopped answering: no route to host"},
		{name: "a request is refused", restarts: func(s *fakeCluster, _ string) error {
			s.counts["c"] = api.RequestCounts{Answered: 1, Refused: map[api.Code]uint64{api.CodeNoOwner: 1}}
			return nil
		}, why: "1 requests were refused"},
		{name: "the hook fails", why: "the hook before node b: no"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := newFakeCluster()
				s.restarts, s.views = tc.restarts, tc.views
				report, err := s.run(t, tc.options, func(r *roll.Runner) {
					if tc.name == "the hook fails" {
						r.Before = func(context.Context, string) error { return errors.New("no") }
					}
				})
				trouble, ok := errors.AsType[*roll.TroubleError](err)
				if !ok || !strings.Contains(trouble.Why, tc.why) || trouble.Hint == "" {
					t.Fatalf("%v, want %q", err, tc.why)
				}
				if report.Status != "paused" || s.roll.Status != api.RollPaused || s.roll.Why != trouble.Why {
					t.Errorf("the journal says %s %q", s.roll.Status, s.roll.Why)
				}
				if len(s.touched) > 1 {
					t.Errorf("restarted %v", s.touched)
				}
			})
		})
	}
}

// The peers' view decides whether a node restarted, not the command's exit code.
func TestPeersDecideWhetherNodeRestarted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newFakeCluster()
		_, err := s.run(t, plans.Options{}, func(r *roll.Runner) { r.Driver = failing{s} })
		if err == nil || !strings.Contains(err.Error(), "is back, but its command has failed") || len(s.touched) != 1 {
			t.Errorf("restarted %v: %v", s.touched, err)
		}
	})
	synctest.Test(t, func(t *testing.T) {
		s := newFakeCluster()
		s.restarts = func(s *fakeCluster, id string) error { s.away[id] = time.Time{}; return nil }
		_, err := s.run(t, plans.Options{}, func(r *roll.Runner) { r.Driver = failing{s} })
		if err == nil || !strings.Contains(err.Error(), "broken pipe") || len(s.touched) != 1 {
			t.Errorf("restarted %v: %v", s.touched, err)
		}
	})
}

// A node that makes progress may take longer than the stall time.
func TestProgressingNodeMayExceedStallTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newFakeCluster()
		lag := 100
		s.restarts = func(s *fakeCluster, id string) error {
			s.nodeLocked(id).Wrong = []string{"100"}
			return nil
		}
		next := time.Now()
		s.views = func(s *fakeCluster) error {
			if n := s.nodeLocked("b"); len(n.Wrong) > 0 && time.Now().After(next) {
				next = time.Now().Add(20 * time.Second)
				lag--
				if lag > 90 {
					n.Wrong = []string{fmt.Sprint(lag)}
				} else {
					n.Wrong = nil
				}
			}
			return nil
		}
		if _, err := s.run(t, plans.Options{Only: []string{"b"}}, nil); err != nil {
			t.Error(err)
		}
	})
}

// A runner whose roll is taken over does nothing more, wherever it is.
func TestRunnerStopsAfterTakeover(t *testing.T) {
	for _, at := range roll.States()[:11] {
		synctest.Test(t, func(t *testing.T) {
			s := newFakeCluster()
			_, err := s.run(t, plans.Options{}, func(r *roll.Runner) {
				r.Say = func(e roll.Event) {
					if e.State == at && e.Node == "b" {
						s.mu.Lock()
						s.roll.Epoch++
						s.mu.Unlock()
					}
				}
			})
			if !errors.Is(err, roll.ErrTaken) {
				t.Errorf("taken over in %s: %v", at, err)
			}
			if len(s.touched) > 1 || (slices.Contains(roll.States()[:6], at) && len(s.touched) > 0) {
				t.Errorf("taken over in %s: restarted %v", at, s.touched)
			}
			if s.roll.Status != api.RollRunning {
				t.Errorf("taken over in %s: the roll is %s", at, s.roll.Status)
			}
		})
	}
}

// A runner that dies in any state is followed by one that finishes, and
// restarts no node twice whose restart was begun.
func TestResumeFinishesFromAnyStateWithoutSecondRestart(t *testing.T) {
	for _, at := range roll.States() {
		synctest.Test(t, func(t *testing.T) {
			s := newFakeCluster()
			ctx, die := context.WithCancel(t.Context())
			s.views = func(*fakeCluster) error { return ctx.Err() }
			p, err := plans.New(s.view, plans.Options{Stall: time.Minute, MaxUnavailable: 1})
			if err != nil {
				t.Fatal(err)
			}
			first := &roll.Runner{System: s, Journal: s, Procedure: roll.Procedure{Driver: s}, Plan: p, Roll: s.roll, By: "ann"}
			first.Say = func(e roll.Event) {
				if e.State == at && e.Node == "c" {
					die()
				}
			}
			first.Driver = killableDriver{s, ctx}
			if _, err := first.Run(ctx); !errors.Is(err, context.Canceled) {
				t.Fatalf("died in %s: %v", at, err)
			}
			s.views = nil
			s.mu.Lock()
			s.roll.Epoch++
			now, told := s.roll, slices.Clone(s.touched)
			s.mu.Unlock()
			<-time.After(time.Minute) // its claims have run out
			s.claimed = map[string]bool{}
			second := &roll.Runner{System: s, Journal: s, Procedure: roll.Procedure{Driver: s}, Plan: p, Roll: now, By: "bob", Operator: roll.Operator{Say: s.say}}
			if _, err := second.Run(t.Context()); err != nil {
				t.Fatalf("resumed in %s: %v", at, err)
			}
			if want := []string{"b"}; at == roll.StateStop && !slices.Equal(told, want) { // it was noted, and not done
				t.Errorf("died in %s: restarted %v", at, told)
			}
			if want := []string{"b", "c", "a"}; !slices.Equal(s.touched, want) {
				t.Errorf("resumed in %s: restarted %v", at, s.touched)
			}
			if s.roll.Status != api.RollDone {
				t.Errorf("resumed in %s: the roll is %s", at, s.roll.Status)
			}
		})
	}
}

// killableDriver is a driver that does nothing once its operator is dead.
type killableDriver struct {
	*fakeCluster
	life context.Context //nolint:containedctx // that of the operator
}

func (m killableDriver) Restart(ctx context.Context, n clusterview.Node, h roll.Hold) error {
	if m.life.Err() != nil {
		return m.life.Err()
	}
	return m.fakeCluster.Restart(ctx, n, h)
}

// A restart that a dead operator has requested is not repeated, even while the
// node still drains.
func TestResumeDoesNotRepeatRequestedRestart(t *testing.T) {
	for _, away := range []time.Duration{time.Second, 20 * time.Second} {
		synctest.Test(t, func(t *testing.T) {
			s := newFakeCluster()
			data, err := json.Marshal(map[string]string{"before": s.nodeLocked("b").Incarnation})
			if err != nil {
				t.Fatal(err)
			}
			s.roll.Nodes = []api.RollNode{{Node: "b", State: string(roll.StateStop), Data: data}}
			s.claimed["b"] = true
			s.away["b"] = time.Now().Add(away)
			s.views = func(s *fakeCluster) error {
				if s.starts["b"] > 1 {
					delete(s.claimed, "b")
				}
				return nil
			}
			if _, err := s.run(t, plans.Options{Only: []string{"b"}}, nil); err != nil {
				t.Error(err)
			}
			s.wantTouched(t)
		})
	}
}

// A resume repeats a restart that was refused or had no effect.
func TestResumeRepeatsRefusedRestart(t *testing.T) {
	for _, answer := range []error{&api.Error{Code: api.CodeCheckFailed, Message: "no such file"}, nil} {
		synctest.Test(t, func(t *testing.T) {
			s := newFakeCluster()
			s.restarts = func(s *fakeCluster, id string) error {
				delete(s.away, id)
				s.nodeLocked(id).Incarnation = id + ".1.00000001"
				return answer
			}
			if _, err := s.run(t, plans.Options{}, nil); err == nil {
				t.Fatal("it did not restart, and the roll went on")
			}
			s.wantTouched(t, "b")
			if last := s.journal[len(s.journal)-1]; answer != nil && last != "b check" {
				t.Errorf("after a refusal the journal ends with %q", last)
			}
			s.restarts = nil // mended
			s.roll.Status = api.RollRunning
			if _, err := s.run(t, plans.Options{}, nil); err != nil {
				t.Fatal(err)
			}
			s.wantTouched(t, "b", "b", "c", "a")
		})
	}
}

func TestNodeThatIsDownAndCannotRestartItselfIsToBeStartedByHand(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newFakeCluster()
		s.nodeLocked("b").Incarnation = ""
		s.restarts = func(s *fakeCluster, id string) error {
			delete(s.away, id)
			return roll.NothingDone(errors.New("connection refused"))
		}

		_, err := s.run(t, plans.Options{Only: []string{"b"}}, nil)

		wantPause(t, err, "node b was not restarted", "start it yourself")
	})
}

func TestResumeFinishesNodeOnlyAtRightVersion(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newFakeCluster()
		o := plans.Options{Version: "2.0", Only: []string{"b"}, Stall: 30 * time.Second}
		p, err := plans.New(s.view, o)
		if err != nil {
			t.Fatal(err)
		}
		resume := func(r *roll.Runner) { r.Plan = p }
		for range 3 {
			_, err := s.run(t, o, resume)
			if trouble, ok := errors.AsType[*roll.TroubleError](err); !ok || !strings.Contains(trouble.Why, "came back with version 1.0, and 2.0 is wanted") {
				t.Fatalf("%v; the journal is %v", err, s.journal)
			}
			s.wantTouched(t, "b")
		}
		s.starts["b"]++ // somebody restarts it with the right one
		s.nodeLocked("b").Incarnation, s.nodeLocked("b").Version = "b.3.00000001", "2.0"
		if _, err := s.run(t, o, resume); err != nil || s.journal[len(s.journal)-1] != "b done" {
			t.Errorf("%v; the journal is %v", err, s.journal)
		}
		s.wantTouched(t, "b")
	})
}

func TestPauseUndrainsRunningNodeAndFinishesStoppedOne(t *testing.T) {
	for _, tc := range []struct {
		at   roll.State
		ask  string
		told []string
		want error
	}{
		{roll.StateDrain, api.RollAskPause, nil, nil},
		{roll.StateDrain, api.RollAskAbort, nil, roll.ErrAborted},
		{roll.StateStarted, api.RollAskPause, []string{"b"}, nil},
		{roll.StateStarted, api.RollAskAbort, []string{"b"}, roll.ErrAborted},
	} {
		synctest.Test(t, func(t *testing.T) {
			s := newFakeCluster()
			_, err := s.run(t, plans.Options{}, func(r *roll.Runner) {
				stop := make(chan struct{})
				r.Stop = stop
				r.Say = func(e roll.Event) {
					if e.State != tc.at || e.Node != "b" {
						return
					}
					if tc.ask == api.RollAskPause {
						close(stop)
						return
					}
					s.mu.Lock()
					s.roll.Ask = tc.ask
					s.mu.Unlock()
				}
			})
			s.wantTouched(t, tc.told...)
			_, paused := errors.AsType[*roll.TroubleError](err)
			if (tc.want != nil && !errors.Is(err, tc.want)) || (tc.want == nil && !paused) {
				t.Errorf("asked to %s in %s: %v", tc.ask, tc.at, err)
			}
		})
	}
}

func TestPauseAfterStopsAndResumeSkipsFinishedNodes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newFakeCluster()
		var want []string
		for _, n := range []string{"b", "c"} {
			want = append(want, n)
			_, err := s.run(t, plans.Options{PauseAfter: 1}, nil)
			if trouble, ok := errors.AsType[*roll.TroubleError](err); !ok || !strings.Contains(trouble.Why, "--pause-after") {
				t.Fatalf("%v", err)
			}
			s.wantTouched(t, want...)
			s.roll.Status = api.RollRunning
		}
		if _, err := s.run(t, plans.Options{PauseAfter: 1}, nil); err != nil {
			t.Fatal(err)
		}
		var data struct{ Before, After string }
		if err := json.Unmarshal(s.roll.Nodes[0].Data, &data); err != nil || data.Before == "" || data.After == "" {
			t.Errorf("the journal holds %s, %v", s.roll.Nodes[0].Data, err)
		}
	})
}

// A settling node is polled only once a second, since most of a roll is
// spent there.
func TestSettlingNodeIsPolledOnceASecond(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newFakeCluster()
		looks := 0
		s.views = func(s *fakeCluster) error {
			if s.last() == "b owners-back" {
				looks++
			}
			return nil
		}
		if _, err := s.run(t, plans.Options{Only: []string{"b"}, Settle: 10 * time.Second}, nil); err != nil || looks < 9 || looks > 12 {
			t.Errorf("%d polls in ten seconds; %v", looks, err)
		}
	})
}
