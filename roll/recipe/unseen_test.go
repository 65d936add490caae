package recipe_test

import (
	"context"
	"errors"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"tidal/cmd/tidal/e2e/tier"
	"tidal/node/api"
	"tidal/roll"
	"tidal/roll/clusterview"
	"tidal/roll/plans"
	"tidal/roll/recipe"
)

// A node that misses one probe is still drained before its restart. A
// node that stays silent pauses the roll.
func TestNodeThatMissesOneProbeIsStillDrained(t *testing.T) {
	t.Parallel()
	for _, times := range []int64{1, 1 << 30} {
		p, s := newFakeCluster(t)
		var missed atomic.Int64
		missed.Store(1 << 30)
		p.play(func(node, what string) (int, string, bool) {
			return http.StatusBadGateway, "", node == "n2" && what == "run" && missed.Add(1) <= times
		})
		var err error
		p.inBubble(t, s, func(t *testing.T, o *operator) {
			t.Helper()
			o.begin(t, plans.Options{Stall: 300 * time.Millisecond})
			o.runner.Say = func(e roll.Event) {
				if e.Node == "n2" && e.State == roll.StateCheck {
					missed.Store(0)
				}
			}
			_, err = o.runner.Run(t.Context())
		})
		if times == 1 {
			want := []string{"drain n1", "restart n1 1", "undrain n1", "drain n2", "restart n2 1", "undrain n2", "drain n3", "restart n3 1", "undrain n3"}
			if got := p.log(); err != nil || !slices.Equal(got, want) {
				t.Errorf("what was run is %v, %v", got, err)
			}
			continue
		}
		trouble, ok := errors.AsType[*roll.TroubleError](err)
		if !ok || !strings.Contains(trouble.Why, "node n2 has stopped answering: its boot id is not known") || !strings.Contains(trouble.Hint, "tidal roll abort") {
			t.Errorf("%+v", err)
		}
		if got := p.restarted(); !slices.Equal(got, []string{"n1"}) {
			t.Errorf("restarted were %v", got)
		}
	}
}

// An abort retries the undrain, and pauses instead if that never succeeds.
func TestAbortRetriesUndrain(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		name, undrain string
		back          bool
	}{
		{"at the second time", "echo undrain {node} >> {log}; [ $(grep -c undrain {log}) -ge 2 ]", true},
		{"never", "echo undrain {node} >> {log}; false", false},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			p, s := newFakeCluster(t)
			s.Undrain = tc.undrain
			var err error
			p.inBubble(t, s, func(t *testing.T, o *operator) {
				t.Helper()
				o.begin(t, plans.Options{Stall: time.Second})
				stop := make(chan struct{})
				o.runner.Stop = stop
				o.runner.Say = func(e roll.Event) {
					if e.State == roll.StateDrain {
						ask := api.RollChange{Ask: api.RollAskAbort}
						if _, failed := o.journal.ChangeRoll(t.Context(), api.RollAsk, 0, ask); failed != nil {
							t.Error(failed)
						}
						<-time.After(3 * time.Second) // until it is heard
					}
				}
				_, err = o.runner.Run(t.Context())
			})
			trouble, paused := errors.AsType[*roll.TroubleError](err)
			switch {
			case tc.back && !errors.Is(err, roll.ErrAborted):
				t.Error(err)
			case !tc.back && (!paused || !strings.Contains(trouble.Why, "asked to abort, but a node is still drained: node n1")):
				t.Error(err)
			}
			if p.count("undrain n1") < 2 || len(p.restarted()) > 0 {
				t.Errorf("what was run is %v", p.log())
			}
		})
	}
}

// A short outage of the journal skips neither the restart nor the undrain.
func TestShortJournalOutageSkipsNoStep(t *testing.T) {
	t.Parallel()
	p, s := newFakeCluster(t)
	o := newOperator(t, s)
	o.begin(t, plans.Options{Only: []string{"n1"}})
	holds := o.cluster.Holds
	var asked atomic.Int64
	o.cluster.Holds = func(ctx context.Context, h roll.Hold) error {
		if asked.Add(1)%2 == 1 { // each is asked for twice: before the drain, the restart and the undrain
			return &api.Error{Code: api.CodeOutcomeUnknown, Message: "no leader"}
		}
		return holds(ctx, h)
	}
	// An outage at the start of the drain would pause the roll.
	o.runner.Say = func(e roll.Event) {
		if e.State == roll.StateClaim {
			asked.Store(1)
		}
		if e.State == roll.StateStop || e.State == roll.StateStarted {
			asked.Store(0)
		}
	}
	if _, err := o.runner.Run(t.Context()); err != nil {
		t.Fatal(err)
	}
	if got, want := p.log(), []string{"drain n1", "restart n1 1", "undrain n1"}; !slices.Equal(got, want) {
		t.Errorf("what was run is %v, want %v", got, want)
	}
}

// A node whose new run is known before its version is waited for.
func TestRollWaitsForVersionOfRestartedNode(t *testing.T) {
	t.Parallel()
	p, s := newFakeCluster(t)
	asked := filepath.Join(p.dir, "asked")
	s.Version = "if ! grep -q 'restart {node}' {log}; then echo 1.0; exit; fi; echo once >> " + asked + `
if [ $(wc -l < ` + asked + `) -le 3 ]; then echo it starts; exit 1; fi; echo 2.0`
	o := newOperator(t, s)
	o.begin(t, plans.Options{Only: []string{"n1"}, Version: "2.0"})
	if _, err := o.runner.Run(t.Context()); err != nil {
		t.Error(err)
	}
	if text, err := os.ReadFile(asked); err != nil || strings.Count(string(text), "\n") < 4 {
		t.Errorf("it was asked so often: %q, %v", text, err)
	}
}

// A leader whose probe gets no answer still counts as leader, even if
// another node claims to lead.
func TestSilentLeaderStillCountsAsLeader(t *testing.T) {
	tier.SkipBelow(t, tier.Smoke)
	t.Parallel()
	p, s := newFakeCluster(t)
	hung := filepath.Join(p.dir, "hung")
	// The probe times out three times, while n3 claims to lead.
	s.Leader = `case {node} in n3) exit 0;; n2) exit 1;; esac
if ! grep -q 'drain n1' {log}; then exit 0; fi
echo once >> ` + hung + `; if [ $(wc -l < ` + hung + `) -le 3 ]; then exec sleep 60; fi
echo says no >> {log}; exit 1`
	o := newOperator(t, s)
	o.begin(t, plans.Options{Only: []string{"n1"}})
	s.ProbeLimit = "1s" // not for the plan, which repeats no probe
	impatient, err := recipe.Read("db", s)
	if err != nil {
		t.Fatal(err)
	}
	o.cluster.Config = impatient
	if _, err = o.runner.Run(t.Context()); err != nil {
		t.Fatal(err)
	}
	if got, want := p.log(), []string{"drain n1", "says no", "restart n1 1"}; len(got) < 3 || !slices.Equal(slices.Compact(got)[:3], want) {
		t.Errorf("what was run is %v, want %v at first", got, want)
	}
}

func TestProbeFollowsNoRedirect(t *testing.T) {
	t.Parallel()
	_, s := newFakeCluster(t)
	other := s.Ready.(string)
	srv := httptest.NewServer(http.RedirectHandler(strings.Replace(other, "{node}", "n1", 1), http.StatusTemporaryRedirect))
	t.Cleanup(srv.Close)
	s.Ready = srv.URL
	o := newOperator(t, s)
	v, err := o.cluster.View(t.Context())
	if err != nil || v.Nodes[1].Ready() || !strings.Contains(v.Nodes[1].Wrong[0], "307 Temporary Redirect to http") {
		t.Errorf("%+v, %v", v, err)
	}
}

// After a forced takeover, the old operator finishes its running
// command and starts no other.
func TestTakeoverLetsRunningCommandFinish(t *testing.T) {
	t.Parallel()
	p, s := newFakeCluster(t)
	taken := filepath.Join(p.dir, "taken")
	s.Restart = "echo down {node} >> {log}; until test -f " + taken + "; do sleep 0.05; done; sleep 4; echo restart {node} >> {log}"
	first, second := newOperator(t, s), newOperator(t, s)
	first.begin(t, plans.Options{})
	ended := make(chan error, 1)
	go func() {
		_, err := first.runner.Run(t.Context())
		ended <- err
	}()
	for p.count("down n1") == 0 {
		<-time.After(10 * time.Millisecond)
	}
	if _, err := second.journal.ChangeRoll(t.Context(), api.RollTake, 0, api.RollChange{Epoch: 1, By: "bob", Force: true}); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(taken, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	if err := <-ended; !errors.Is(err, roll.ErrTaken) {
		t.Error(err)
	}
	if got, want := p.log(), []string{"drain n1", "down n1", "restart n1"}; !slices.Equal(got, want) {
		t.Errorf("what was run is %v, want %v", got, want)
	}
}

// A changing id in the answer of an unready node is no progress.
func TestChangingIDInAnswerIsNoProgress(t *testing.T) {
	t.Parallel()
	p, s := newFakeCluster(t)
	var n atomic.Int64
	p.play(func(node, what string) (int, string, bool) {
		id := n.Add(1)
		text := "request 7f3a-" + strings.Repeat("0", 6) + string(rune('a'+id%6)) + string(rune('a'+id/6%6)) + string(rune('a'+id/36%6)) + ": not yet"
		return http.StatusServiceUnavailable, text, node == "n1" && what == "ready" && p.count("restart n1") > 0
	})
	p.inBubble(t, s, func(t *testing.T, o *operator) {
		t.Helper()
		o.pauses(t, plans.Options{Stall: 300 * time.Millisecond}, "request …: not yet")
	})
}

func TestNodeLeftDrainedIsRolledFirst(t *testing.T) {
	t.Parallel()
	p, s := newFakeCluster(t)
	s.Quorum = 1
	var well atomic.Bool
	p.play(func(node, what string) (int, string, bool) {
		return http.StatusServiceUnavailable, "", node == "n3" && what == "ready" && !well.Load()
	})
	first := newOperator(t, s)
	first.begin(t, plans.Options{})
	ctx, die := context.WithCancel(t.Context())
	first.runner.Say = func(e roll.Event) {
		if e.State == roll.StateDrain {
			die()
		}
	}
	if _, err := first.runner.Run(ctx); !errors.Is(err, context.Canceled) {
		t.Fatalf("it died with %v", err)
	}
	first.journal.Close()
	well.Store(true)
	second := newOperator(t, s)
	second.resume(t)
	if _, err := second.runner.Run(t.Context()); err != nil {
		t.Fatal(err)
	}
	if got := p.restarted(); !slices.Equal(got, []string{"n3", "n1", "n2"}) {
		t.Errorf("restarted were %v", got)
	}
}

// It may be in the same group as the node that is about to stop.
func TestNodeWhoseGroupIsUnknownIsNotReady(t *testing.T) {
	t.Parallel()
	_, s := newFakeCluster(t)
	s.Group = []any{"false"}

	node := newOperator(t, s).cluster.Probe(t.Context(), "n1")
	if node.Ready() || node.Group != clusterview.GroupUnknown {
		t.Errorf("the node is %+v", node)
	}
}
