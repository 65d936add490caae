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
	"tidal/roll/clusterview"
	"tidal/roll/plans"
)

// outdated is a fakeCluster whose view may stand still.
type outdated struct {
	*fakeCluster

	old *clusterview.View // nil: the view is current; guarded by the lock of the fakeCluster
}

func (o *outdated) View(ctx context.Context) (*clusterview.View, error) {
	o.mu.Lock()
	old := o.old
	o.mu.Unlock()
	if old != nil {
		return old, nil
	}
	return o.fakeCluster.View(ctx)
}

// If the checks fail or the view is stale after the drain, the node is
// undrained and not stopped.
func TestFailedRecheckUndrainsNode(t *testing.T) {
	for _, tc := range []struct {
		name   string
		happen func(o *outdated, seen *clusterview.View) // under the lock
		why    string
	}{
		{"another is not ready", func(o *outdated, _ *clusterview.View) { o.nodeLocked("c").Wrong = []string{"behind"} }, "check budget blocks node b"},
		{"what is seen is of before", func(o *outdated, seen *clusterview.View) { o.old = seen }, "check view blocks node b: the view of the cluster is older"},
	} {
		synctest.Test(t, func(t *testing.T) {
			o := &outdated{fakeCluster: newFakeCluster()}
			seen, err := o.View(t.Context())
			if err != nil {
				t.Fatal(err)
			}
			<-time.After(time.Second)
			_, err = o.run(t, plans.Options{}, func(r *roll.Runner) {
				r.System = o
				r.Say = func(e roll.Event) {
					if e.State == roll.StatePeersAcked {
						o.mu.Lock()
						defer o.mu.Unlock()
						tc.happen(o, seen)
					}
				}
			})
			if trouble, ok := errors.AsType[*roll.TroubleError](err); !ok || !strings.Contains(trouble.Why, tc.why) {
				t.Errorf("%s: %v", tc.name, err)
			}
			o.wantTouched(t)
		})
	}
}

// A node that refuses to restart takes its tables back.
func TestNodeThatRefusesRestartIsUndrained(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newFakeCluster()
		_, err := s.run(t, plans.Options{}, func(r *roll.Runner) { r.Driver = refusing{} })
		if trouble, ok := errors.AsType[*roll.TroubleError](err); !ok || !strings.Contains(trouble.Why, "node b was not restarted") {
			t.Errorf("%v", err)
		}
		s.wantTouched(t)
	})
}

type refusing struct{}

func (refusing) Restart(context.Context, clusterview.Node, roll.Hold) error {
	return &api.Error{Code: api.CodeCheckFailed, Message: "its configuration is wrong"}
}

func TestMetadataLeadershipMovesBeforeStop(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newFakeCluster()
		s.leads = 5
		led := ""
		s.restarts = func(s *fakeCluster, _ string) error { led = s.view.MetaLeader; return nil }
		if _, err := s.run(t, plans.Options{Only: []string{"a"}}, nil); err != nil {
			t.Fatal(err)
		}
		s.wantTouched(t, "a")
		if led == "a" {
			t.Error("a was stopped, and led")
		}
	})
}

func TestTakeoverEndsLongWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newFakeCluster()
		var taken time.Time
		_, err := s.run(t, plans.Options{Settle: time.Hour}, func(r *roll.Runner) {
			r.Say = func(e roll.Event) {
				if e.State == roll.StateOwnersBack {
					s.mu.Lock()
					s.roll.Epoch++
					s.mu.Unlock()
					taken = time.Now()
				}
			}
		})
		if took := time.Since(taken); !errors.Is(err, roll.ErrTaken) || took > 10*time.Second {
			t.Errorf("after %s: %v", took, err)
		}
	})
}

// A refusal while the last node settles pauses the roll at once.
func TestRefusalDuringLastSettlePausesRoll(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newFakeCluster()
		var refused time.Time
		_, err := s.run(t, plans.Options{Only: []string{"b"}, Settle: time.Hour}, func(r *roll.Runner) {
			r.Say = func(e roll.Event) {
				if e.State == roll.StateOwnersBack {
					s.mu.Lock()
					s.counts["c"] = api.RequestCounts{Answered: 1, Refused: map[api.Code]uint64{api.CodeNoOwner: 1}}
					s.mu.Unlock()
					refused = time.Now()
				}
			}
		})
		trouble, ok := errors.AsType[*roll.TroubleError](err)
		if took := time.Since(refused); !ok || !strings.Contains(trouble.Why, "1 requests were refused") || took > 10*time.Second {
			t.Errorf("after %s: %v", took, err)
		}
	})
}
