package roll_test

import (
	"context"
	"encoding/json"
	"errors"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"tidal/node/api"
	"tidal/node/rules/trial"
	"tidal/roll"
	"tidal/roll/clusterview"
	"tidal/roll/plans"
	"tidal/roll/reports"
)

// supervised is a fakeCluster whose nodes have the binaries "old" and "new", and a supervisor.
// Like real nodes, they learn of trials and rollbacks from the journal.
type supervised struct {
	*fakeCluster

	plan      *plans.Plan
	running   map[string]string
	installed map[string]string
	failed    map[string]*api.FailedTrial
	crashAt   map[string]time.Time
	lifetime  map[string]time.Duration // of the new binary on a node; absent: it does not crash
	readOnly  string                   // a node that cannot install a binary
}

func newSupervised(t *testing.T, binary string, o plans.Options) *supervised {
	t.Helper()
	s := &supervised{
		fakeCluster: newFakeCluster(),
		running:     map[string]string{"a": binary, "b": binary, "c": binary},
		installed:   map[string]string{"a": binary, "b": binary, "c": binary},
		failed:      map[string]*api.FailedTrial{},
		crashAt:     map[string]time.Time{},
	}
	o.Settle = 10 * time.Second
	o.Stall = time.Minute
	var err error
	if s.plan, err = plans.New(s.view, o); err != nil {
		t.Fatal(err)
	}
	stored, err := json.Marshal(s.plan)
	if err != nil {
		t.Fatal(err)
	}
	for id := range s.installed {
		if target := trial.RollbackTarget(stored, id); target != "" {
			s.installed[id] = target
		}
	}
	s.restarts = s.restartLocked
	s.views = s.crashLocked
	return s
}

func (s *supervised) restartLocked(_ *fakeCluster, id string) error {
	s.running[id] = s.plan.Options.Binary
	record := s.roll.Nodes[slices.IndexFunc(s.roll.Nodes, func(n api.RollNode) bool { return n.Node == id })]
	if trial.Requested(record.Data) == (trial.Terms{}) {
		s.installed[id] = s.running[id]
	}
	delete(s.failed, id)
	delete(s.crashAt, id)
	if lifetime, crashes := s.lifetime[id]; crashes {
		s.crashAt[id] = s.away[id].Add(lifetime)
	}
	return nil
}

func (s *supervised) crashLocked(*fakeCluster) error {
	for id, at := range s.crashAt {
		if time.Now().Before(at) {
			continue
		}
		delete(s.crashAt, id)
		delete(s.claimed, id)
		if s.running[id] != s.installed[id] {
			s.failed[id] = &api.FailedTrial{Roll: s.roll.ID, Why: "its process ended", Log: []string{"panic: a defect"}}
		}
		s.running[id] = s.installed[id]
		s.nodeLocked(id).Incarnation = ""
		s.away[id] = time.Now().Add(2 * time.Second)
		s.most = max(s.most, len(s.away))
	}
	return nil
}

func (s *supervised) programs(_ context.Context, id string) (api.Programs, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.settleLocked()
	if _, away := s.away[id]; away {
		return api.Programs{}, errors.New("away")
	}
	if !s.roll.Status.Open() && !trial.Withheld(s.roll.Report) && id != s.readOnly {
		s.installed[id] = s.running[id]
	}
	return api.Programs{
		Incarnation: api.Incarnation{Node: id, Start: uint64(s.starts[id]), Suffix: 1},
		Running:     api.Program{SHA256: s.running[id]}, Installed: &api.Program{SHA256: s.installed[id]}, FailedTrial: s.failed[id],
	}, nil
}

// Drain fails for a node that crashes at that moment.
func (s *supervised) Drain(ctx context.Context, id string, h roll.Hold) (int, error) {
	if v, _ := s.View(ctx); !slices.ContainsFunc(v.Nodes, func(n clusterview.Node) bool { return n.ID == id && n.Live() }) {
		return 0, errors.New("away")
	}
	return s.fakeCluster.Drain(ctx, id, h)
}

// takeOver runs the roll under a new epoch. The operator dies when it has recorded so many states;
// with 0 it lives.
func (s *supervised) takeOver(t *testing.T, states int) (*reports.Report, error) {
	t.Helper()
	ctx, die := context.WithCancel(t.Context())
	defer die()
	s.roll.Epoch++
	s.roll.Status = api.RollRunning
	r := &roll.Runner{System: s, Journal: mortal{s}, Procedure: roll.Procedure{Driver: s}, Plan: s.plan, Roll: s.roll}
	r.Roll.Nodes = slices.Clone(s.roll.Nodes)
	running := func(ctx context.Context, id string) (string, error) {
		binaries, err := s.programs(ctx, id)
		return binaries.Running.SHA256, err
	}
	r.System = capableCluster{s, roll.Capabilities{Programs: s.programs, Running: running}}
	r.Say = func(e roll.Event) {
		s.say(e)
		if e.Event == "state" && len(s.journal) == states {
			die()
		}
	}
	return r.Run(ctx)
}

// mortal is a journal that a dead operator cannot write to.
type mortal struct{ roll.Journal }

func (j mortal) ChangeRoll(ctx context.Context, a api.RollAction, id uint64, c api.RollChange) (api.Roll, error) {
	if ctx.Err() != nil {
		return api.Roll{}, ctx.Err()
	}
	return j.Journal.ChangeRoll(ctx, a, id, c)
}

func (s *supervised) wantInstalled(t *testing.T, binary string) {
	t.Helper()
	for id, got := range s.installed {
		if got != binary {
			t.Errorf("node %s has installed %q, want %q", id, got, binary)
		}
	}
}

func wantPause(t *testing.T, err error, why, hint string) {
	t.Helper()
	trouble, paused := errors.AsType[*roll.TroubleError](err)
	if !paused || !strings.Contains(trouble.Why, why) || !strings.Contains(trouble.Hint, hint) {
		t.Fatalf("got %#v, want a pause with %q and the hint %q", err, why, hint)
	}
}

func upgradeOptions() plans.Options { return plans.Options{Binary: "new", Trial: 30 * time.Second} }

func TestCrashingBinaryReachesOneNodeWheneverTheOperatorDies(t *testing.T) {
	for _, lifetime := range []time.Duration{0, 5 * time.Second, 20 * time.Second} {
		for states := range len(roll.States()) + 1 {
			synctest.Test(t, func(t *testing.T) {
				t.Logf("the binary lives for %v, and the operator for %d states", lifetime, states)
				s := newSupervised(t, "old", upgradeOptions())
				s.lifetime = map[string]time.Duration{"a": lifetime, "b": lifetime, "c": lifetime}
				report, err := s.takeOver(t, states)
				if errors.Is(err, context.Canceled) {
					<-time.After(api.DefaultClaim)
					clear(s.claimed)
					report, err = s.takeOver(t, 0)
				}
				wantPause(t, err, "failed its trial on node b", "tidal roll rollback")
				s.wantTouched(t, "b")
				s.wantInstalled(t, "old")
				showsLog := slices.ContainsFunc(s.events, func(e roll.Event) bool { return e.Note == "log: panic: a defect" })
				if !report.Failed || !showsLog {
					t.Errorf("the report is %+v, and the log is shown: %t", report, showsLog)
				}
			})
		}
	}
}

func TestLateCrashOfTheLastNodeConfirmsNothingAndResumeTriesItAgain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSupervised(t, "old", upgradeOptions())
		s.lifetime = map[string]time.Duration{"a": 20 * time.Second}
		_, err := s.takeOver(t, 0)
		wantPause(t, err, "failed its trial on node a", "tidal roll rollback")
		s.wantInstalled(t, "old")
		s.lifetime = nil
		if _, err = s.takeOver(t, 0); err != nil {
			t.Fatal(err)
		}
		s.wantTouched(t, "b", "c", "a", "a")
		s.wantInstalled(t, "new")
	})
}

func TestUpgradeFailsIfANodeDoesNotInstallItsBinary(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSupervised(t, "old", upgradeOptions())
		s.readOnly = "c"
		if _, err := s.takeOver(t, 0); err == nil || !strings.Contains(err.Error(), "next start of node c") {
			t.Errorf("got %v", err)
		}
	})
}

// The operator would finalize next, which a node with its former binary does not survive.
func TestUpgradeFailsIfANodeCannotBeAskedWhatItHasInstalled(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		unanswered := func(context.Context, string) (api.Programs, error) { return api.Programs{}, errors.New("no answer") }

		_, err := newFakeCluster().run(t, upgradeOptions(), func(r *roll.Runner) {
			r.System = capableCluster{r.System, roll.Capabilities{Programs: unanswered}}
		})
		if err == nil || !strings.Contains(err.Error(), "may run its former binary: no answer") {
			t.Errorf("got %v", err)
		}
	})
}

func TestTrialIsNotConfirmedWhileANodeIsNotReadyWithItsNewBinary(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSupervised(t, "old", upgradeOptions())
		s.notes = func(_ api.RollAction, c api.RollChange) error {
			if c.Node == "a" && c.State == string(roll.StateDone) { // This is the last node.
				s.nodeLocked("a").Wrong = []string{"it refuses writes"}
			}
			return nil
		}

		_, err := s.takeOver(t, 0)
		wantPause(t, err, "node a is not ready: it refuses writes", "tidal roll rollback")
		s.wantInstalled(t, "old")
	})
}

func TestRequestedPauseIsNoFailure(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o := upgradeOptions()
		o.PauseAfter = 1
		report, err := newSupervised(t, "old", o).takeOver(t, 0)
		wantPause(t, err, "--pause-after", "tidal roll rollback")
		if report.Failed {
			t.Error("--rollback-on-failure would undo this roll")
		}
	})
}

// Node b crashes while the second node settles, or while the last one does.
func TestRestartOfAFinishedNodePausesAnyRollOnce(t *testing.T) {
	for _, kind := range []string{"", clusterview.KindGeneric} {
		for lifetime, touched := range map[time.Duration][]string{15 * time.Second: {"b", "c"}, 31 * time.Second: {"b", "c", "a"}} {
			synctest.Test(t, func(t *testing.T) {
				s := newSupervised(t, "", plans.Options{})
				s.view.Kind = kind
				s.plan.Kind = kind
				s.lifetime = map[string]time.Duration{"b": lifetime}
				_, err := s.takeOver(t, 0)
				wantPause(t, err, "node b has restarted since the roll finished it", "To go back")
				s.wantTouched(t, touched...)
				if _, err = s.takeOver(t, 0); err != nil {
					t.Errorf("resume: %v", err)
				}
				s.wantTouched(t, "b", "c", "a")
			})
		}
	}
}

func TestRollbackSurvivesACrashAtEachStepBeforeTheStop(t *testing.T) {
	for _, state := range roll.States()[:slices.Index(roll.States(), roll.StateStop)] {
		synctest.Test(t, func(t *testing.T) {
			s := newSupervised(t, "new", plans.Options{Binary: "old", Back: true, Undoes: 1})
			s.notes = func(_ api.RollAction, c api.RollChange) error {
				if c.State == string(state) && s.running[c.Node] == "new" {
					s.crashAt[c.Node] = time.Now()
				}
				return nil
			}
			if _, err := s.takeOver(t, 0); err != nil {
				t.Fatalf("with crashes at %s: %v", state, err)
			}
			s.wantInstalled(t, "old")
			if !trial.Withheld(s.roll.Report) {
				t.Error("the rollback confirms the trials of the nodes that it has skipped")
			}
			s.wantTouched(t)
		})
	}
}
