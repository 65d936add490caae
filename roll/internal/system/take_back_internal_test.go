package system

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// handoverScene is a cluster in which a hands over to b.
type handoverScene struct {
	nobodyWatches

	leader string
	// successorServesAfter is the time that b needs.
	successorServesAfter time.Duration
	steps                []string
}

func (s *handoverScene) BeforeHandover(_ context.Context, node, successor string) error {
	s.steps = append(s.steps, node+" to "+successor)
	return nil
}

func (s *handoverScene) AwaitService(_ context.Context, node string, since time.Time, limit time.Duration) error {
	if node == "b" && s.successorServesAfter > limit {
		<-time.After(limit)
		if time.Since(since) < s.successorServesAfter {
			return errors.New("the canary is failing")
		}
	}
	if node != s.leader {
		return errors.New("it does not lead")
	}
	return nil
}

func TestHandoverIsTakenBackOnlyIfThatIsNeededAndSafe(t *testing.T) {
	const failure = "node b did not serve within 5s of the handover: the canary is failing. "

	for name, c := range map[string]struct {
		servesAfter, returnIsSafeAfter time.Duration
		steps, err                     string
	}{
		"works":       {time.Second, 0, "a to b", "<nil>"},
		"fails":       {time.Hour, 8 * time.Second, "a to b, b to a", failure + "tidal has returned the leadership to a, which serves again"},
		"serves late": {7 * time.Second, 8 * time.Second, "a to b", "<nil>"},
		"unsafe":      {time.Hour, time.Hour, "a to b", failure + "tidal has not returned the leadership to a, because it lags"},
	} {
		synctest.Test(t, func(t *testing.T) {
			scene := &handoverScene{successorServesAfter: c.servesAfter}
			recipe := Recipe{
				Nodes:         []Node{{ID: "a", Values: map[string]string{ValueHandoverLimit: "5s"}}},
				WatcherOfRoll: func() HandoverWatcher { return scene },
			}
			moveTo := func(node string) func(context.Context) error {
				return func(context.Context) error {
					scene.leader = node
					return nil
				}
			}

			began := time.Now()
			checkReturn := func(context.Context) error {
				if time.Since(began) < c.returnIsSafeAfter {
					return errors.New("it lags")
				}
				return nil
			}

			err := recipe.HandOver(t.Context(), Handover{Former: "a", Successor: "b", Move: moveTo("b"), CheckReturn: checkReturn, MoveBack: moveTo("a")})
			if steps := strings.Join(scene.steps, ", "); steps != c.steps || fmt.Sprint(err) != c.err {
				t.Errorf("%s: the handovers were %q, and the error is %v", name, steps, err)
			}
		})
	}
}

func TestHandoverThatHasUsedUpItsTimeIsStillTakenBack(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		scene := &handoverScene{successorServesAfter: time.Hour}
		recipe := Recipe{Nodes: []Node{{ID: "a"}}, WatcherOfRoll: func() HandoverWatcher { return scene }}
		limited, endTime := context.WithCancel(t.Context())
		defer endTime()

		err := recipe.HandOver(limited, Handover{
			Former: "a", Successor: "b", Limit: UsualHandoverLimit,
			Move: func(context.Context) error {
				scene.leader = "b"
				endTime()
				return nil
			},
			CheckReturn: func(ctx context.Context) error { return ctx.Err() },
			MoveBack: func(ctx context.Context) error {
				scene.leader = "a"
				return ctx.Err()
			},
		})
		if !strings.HasSuffix(fmt.Sprint(err), "tidal has returned the leadership to a, which serves again") {
			t.Errorf("the handover has ended with %v", err)
		}
	})
}
