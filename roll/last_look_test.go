package roll_test

import (
	"context"
	"errors"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"tidal/roll"
	"tidal/roll/canary"
	"tidal/roll/checks"
	"tidal/roll/clusterview"
	"tidal/roll/plans"
)

func TestRollIsDoneOnlyIfEachNodeCouldStopAgain(t *testing.T) {
	for why, damage := range map[string]func(s *fakeCluster, isSafe *bool){
		"node b is not ready":  func(s *fakeCluster, _ *bool) { s.nodeLocked("b").Wrong = []string{"it replicates nothing"} },
		"the check safe fails": func(_ *fakeCluster, isSafe *bool) { *isSafe = false },
		"the check links":      func(s *fakeCluster, _ *bool) { s.nodeLocked("b").Unreached = []string{"c"} },
	} {
		synctest.Test(t, func(t *testing.T) {
			s := newFakeCluster()
			isSafe := true
			_, err := s.run(t, plans.Options{}, func(r *roll.Runner) {
				r.Safe = func(context.Context, []clusterview.Node) checks.Check {
					return checks.Check{Name: "safe", Level: map[bool]checks.Level{true: checks.OK, false: checks.Block}[isSafe]}
				}
				r.After = func(_ context.Context, node string) error {
					if node == "a" {
						damage(s, &isSafe)
					}
					return nil
				}
			})
			wantPause(t, err, why, "looks again")

			s.nodeLocked("b").Wrong = nil
			s.nodeLocked("b").Unreached = nil
			s.next()
			if _, err = s.run(t, plans.Options{}, nil); err != nil {
				t.Errorf("after the repair: %v", err)
			}
			s.wantTouched(t, "b", "c", "a")
		})
	}
}

// withCanaryThatBreaks lets the canary's attempts call broken from the end of a node on.
func withCanaryThatBreaks(afterNode string, broken func(context.Context) string) func(*roll.Runner) {
	return func(r *roll.Runner) {
		var isBroken atomic.Bool
		r.Canary = &canary.Canary{Every: time.Second, Around: time.Second, Attempt: func(ctx context.Context, _ uint64) string {
			if isBroken.Load() {
				return broken(ctx)
			}
			return ""
		}}
		r.After = func(_ context.Context, node string) error {
			if node == afterNode {
				isBroken.Store(true)
			}
			return nil
		}
	}
}

func hang(ctx context.Context) string {
	<-ctx.Done()
	return "cancelled"
}

func TestCanaryThatHangsOrFailsAtTheEndIsNoSuccess(t *testing.T) {
	for _, broken := range []func(context.Context) string{hang, func(context.Context) string { return "refused" }} {
		synctest.Test(t, func(t *testing.T) {
			report, err := newFakeCluster().run(t, plans.Options{MaxRefusals: 1000}, withCanaryThatBreaks("a", broken))
			wantPause(t, err, "all nodes have had their turn, but the canary is failing", "")
			if report.Refused == 0 {
				t.Errorf("no attempt counts as failed: %+v", report.Canary)
			}
		})
	}
}

func TestNoNodeStopsWhileTheCanaryHangs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newFakeCluster()
		_, err := s.run(t, plans.Options{MaxRefusals: 1000}, func(r *roll.Runner) {
			withCanaryThatBreaks("b", hang)(r)
			r.Before = func(context.Context, string) error { <-time.After(5 * time.Second); return nil }
		})
		wantPause(t, err, "an attempt has had no answer", "")
		s.wantTouched(t, "b")
	})
}

func TestNodeThatIsDownIsStartedAlthoughTheCanaryFails(t *testing.T) {
	for _, startHelps := range []bool{true, false} {
		synctest.Test(t, func(t *testing.T) {
			s := newFakeCluster()
			s.nodeLocked("c").Incarnation = ""
			report, err := s.run(t, plans.Options{AllowUnavailable: true}, func(r *roll.Runner) {
				r.Canary = &canary.Canary{Every: time.Second, Attempt: func(context.Context, uint64) string {
					s.mu.Lock()
					defer s.mu.Unlock()
					if startHelps && s.starts["c"] > 1 {
						return ""
					}
					return "no quorum"
				}}
			})

			if startHelps && (err != nil || report.Refused > 0) {
				t.Errorf("%+v, %v", report.Canary, err)
			}
			if !startHelps {
				wantPause(t, err, "the canary is failing", "")
				s.wantTouched(t, "c")
			}
		})
	}
}

// countingStore is a cluster's side of a canary that raises a counter.
type countingStore struct {
	stored   atomic.Int64
	isSilent atomic.Bool
}

// withCanary gives a runner a new canary, which knows of earlier runs only what Begin tells it.
func (store *countingStore) withCanary(acceptsLoss bool) func(*roll.Runner) {
	return func(r *roll.Runner) {
		var acknowledged atomic.Int64
		r.AcceptLoss = acceptsLoss
		r.Canary = &canary.Canary{
			Every:   time.Second,
			Attempt: func(context.Context, uint64) string { acknowledged.Add(1); store.stored.Add(1); return "" },
			Save:    func() []byte { return strconv.AppendInt(nil, acknowledged.Load(), 10) },
			Begin: func(saved []byte, _ []string) error {
				count, _ := strconv.ParseInt(string(saved), 10, 64)
				acknowledged.Store(count)
				return nil
			},
			LostWrites: func(context.Context) (uint64, error) {
				if store.isSilent.Load() {
					return 0, errors.New("the shard is down")
				}
				return uint64(max(acknowledged.Load()-store.stored.Load(), 0)), nil
			},
		}
	}
}

func TestSearchForLostWritesSurvivesAPause(t *testing.T) {
	for _, lost := range []int64{0, 2} {
		synctest.Test(t, func(t *testing.T) {
			s, store := newFakeCluster(), &countingStore{}
			store.isSilent.Store(true)
			s.run(t, plans.Options{PauseAfter: 1}, store.withCanary(false))
			store.isSilent.Store(false)
			store.stored.Add(-lost)

			// A second resume must not count the same loss again.
			for range 1 + lost/2 {
				s.next()
				report, err := s.run(t, plans.Options{}, store.withCanary(true))
				if report.Canary.LostWrites != uint64(lost) || (err != nil) != (lost > 0) || report.Canary.Unknown != "" {
					t.Errorf("%d writes are lost: %+v, %v", lost, report.Canary, err)
				}
			}
		})
	}
}

func TestNoFurtherNodeStopsOnceAWriteIsLost(t *testing.T) {
	for _, pauseAfter := range []int{0, 1} {
		synctest.Test(t, func(t *testing.T) {
			s, store := newFakeCluster(), &countingStore{}
			s.run(t, plans.Options{PauseAfter: pauseAfter}, func(r *roll.Runner) {
				store.withCanary(false)(r)
				if pauseAfter == 0 {
					r.After = func(context.Context, string) error { store.stored.Add(-2); return nil }
				}
			})
			if pauseAfter > 0 {
				store.stored.Add(-2)
			}

			s.next()
			report, err := s.run(t, plans.Options{}, store.withCanary(true))
			wantPause(t, err, "has lost 2 of the writes", "abort")
			s.wantTouched(t, "b")
			if strings.Contains(report.Why, "also") {
				t.Errorf("the loss is named twice: %s", report.Why)
			}
		})
	}
}

func TestRepairOfOneNodeIsDoneAlthoughItCouldNotStopAgain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newFakeCluster()
		s.nodeLocked("b").Wrong = []string{"it replicates nothing"}
		isSafe := true

		_, err := s.run(t, plans.Options{Only: []string{"b"}}, func(r *roll.Runner) {
			r.Safe = func(context.Context, []clusterview.Node) checks.Check {
				return checks.Check{Name: "safe", Level: map[bool]checks.Level{true: checks.OK, false: checks.Block}[isSafe]}
			}
			r.Before = func(context.Context, string) error { s.nodeLocked("b").Wrong = nil; return nil }
			r.After = func(context.Context, string) error { isSafe = false; return nil }
		})
		if err != nil {
			t.Error(err)
		}
	})
}

func TestSearchThatCannotBeMadeEndsNoRollUnlessItIsAccepted(t *testing.T) {
	for name, laterRunsCanSearch := range map[string]bool{"the search keeps failing": false, "the first run has saved nothing": true} {
		synctest.Test(t, func(t *testing.T) {
			s, store := newFakeCluster(), &countingStore{}
			store.isSilent.Store(true)
			s.run(t, plans.Options{PauseAfter: 1}, func(r *roll.Runner) {
				store.withCanary(false)(r)
				if laterRunsCanSearch {
					r.Canary.Begin = nil
				}
			})
			store.isSilent.Store(!laterRunsCanSearch)

			// The first pause was not for the search, so the flag accepts nothing yet.
			for _, acceptsLoss := range []bool{true, false} {
				s.next()
				_, err := s.run(t, plans.Options{}, store.withCanary(acceptsLoss))
				wantPause(t, err, "it is unknown whether", "--accept-loss")
			}

			s.next()
			report, err := s.run(t, plans.Options{}, store.withCanary(true))
			if err != nil || !strings.Contains(report.Canary.Unknown, "the search failed") {
				t.Errorf("%s: %+v, %v", name, report.Canary, err)
			}
		})
	}
}

func TestCanaryIsToldOfTheNodesThatAreAway(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newFakeCluster()
		s.nodeLocked("c").Wrong = []string{"it is cut off"}
		var away []string
		s.run(t, plans.Options{Skip: []string{"a", "c"}}, func(r *roll.Runner) {
			new(countingStore).withCanary(false)(r)
			r.Canary.Begin = func(_ []byte, nodes []string) error { away = nodes; return nil }
		})
		if !slices.Equal(away, []string{"c"}) {
			t.Errorf("the nodes %v are away", away)
		}
	})
}

func TestNodeThatRestartsDuringTheLastLookPausesTheRoll(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newFakeCluster()
		_, err := s.run(t, plans.Options{}, func(r *roll.Runner) {
			r.Safe = func(context.Context, []clusterview.Node) checks.Check {
				s.mu.Lock()
				defer s.mu.Unlock()
				if s.last() != "a done" || s.starts["b"] > 2 {
					return checks.Check{Name: "safe", Level: checks.OK}
				}

				// Node b crashes after the last node is done, and is ready again at the next look.
				s.away["b"] = time.Now()
				return checks.Check{Name: "safe", Level: checks.Block}
			}
		})
		wantPause(t, err, "node b has restarted since the roll finished it", "")
	})
}
