package router_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"tidal/node/api"
)

// forgetful makes the table refuse writes whose Born is below an index, and return a recent position.
func forgetful(forgotten, now uint64) func(context.Context, call) error {
	return func(_ context.Context, c call) error {
		if c.req.Born.Index < forgotten {
			return &api.Error{Code: api.CodeBehind, Message: "forgotten", At: api.Position{Table: 7, Index: now}}
		}
		return nil
	}
}

// A node that is behind retries at once with the owner's position, and
// caches it for the next write.
func TestLaggingNodeRetriesWithOwnersPosition(t *testing.T) {
	for _, known := range []uint64{0, 100} {
		synctest.Test(t, func(t *testing.T) {
			g := newFixture(t, nil)
			g.dir.put(routeTo("b", known))
			g.cluster.answer = forgetful(500, 900)
			start := time.Now()
			req := put()
			if _, err := g.Do(t.Context(), req); err != nil || req.Born.Index != 900 {
				t.Fatalf("%v, born %v", err, req.Born)
			}
			if _, err := g.Do(t.Context(), put()); err != nil {
				t.Fatal(err)
			}
			if c := g.cluster.calls(); len(c) != 3 || c[0].req.Born.Index != known || c[2].req.Born.Index != 900 || time.Since(start) != 0 {
				t.Errorf("after %s: %+v", time.Since(start), c)
			}
		})
	}
}

func TestResponsesUpdatePositionCache(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newFixture(t, nil)
		g.dir.put(routeTo("b", 100))
		g.cluster.version = api.Version{Table: 7, Index: 300}
		for range 2 {
			if _, err := g.Do(t.Context(), put()); err != nil {
				t.Fatal(err)
			}
		}
		g.cluster.version = api.Version{Table: 6, Index: 400}
		for range 2 {
			if _, err := g.Do(t.Context(), put()); err != nil {
				t.Fatal(err)
			}
		}
		for i, want := range []uint64{100, 300, 300, 300} {
			if got := g.cluster.calls()[i].req.Born; got != (api.Position{Table: 7, Index: want}) {
				t.Errorf("write %d is born %v, want %d", i, got, want)
			}
		}
	})
}

// A revision above the log's index would disable the check of Born.
func TestRevisionIsNotTakenAsPosition(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newFixture(t, nil)
		g.dir.put(routeTo("b", 100))
		g.cluster.version, g.cluster.applied = api.Version{Table: 7, Index: 1e9}, api.Position{Table: 7, Index: 300}
		for range 2 {
			if _, err := g.Do(t.Context(), put()); err != nil {
				t.Fatal(err)
			}
		}
		if got := g.cluster.calls()[1].req.Born; got != g.cluster.applied {
			t.Errorf("the second write is born %v, want %v", got, g.cluster.applied)
		}
	})
}

// Behind after a possibly applied attempt ends the request as outcome-unknown.
func TestBehindAfterPossibleApplyIsUnknownOutcome(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newFixture(t, nil)
		g.dir.put(routeTo("b", 100))
		n := 0
		g.cluster.answer = func(ctx context.Context, c call) error {
			n++
			if n == 1 {
				return &api.Error{Code: api.CodeOutcomeUnknown, Message: "it broke"}
			}
			return forgetful(500, 900)(ctx, c)
		}
		start := time.Now()
		_, err := g.Do(t.Context(), put())
		if api.CodeOf(err) != api.CodeOutcomeUnknown || time.Since(start) != ms(250) || len(g.cluster.calls()) != 2 {
			t.Errorf("%v after %s and %d attempts", err, time.Since(start), len(g.cluster.calls()))
		}
	})
}

// A Born from the client never advances, because an earlier copy may be
// in flight.
func TestBornOfClientNeverAdvances(t *testing.T) {
	for _, tt := range []struct {
		born uint64
		want api.Code
	}{{499, api.CodeOutcomeUnknown}, {500, ""}} {
		synctest.Test(t, func(t *testing.T) {
			g := newFixture(t, nil)
			g.dir.put(routeTo("b", 1000))
			g.cluster.answer = forgetful(500, 900)
			req := put()
			req.Born = api.Position{Table: 7, Index: tt.born}
			start := time.Now()
			_, err := g.Do(t.Context(), req)
			if api.CodeOf(err) != tt.want || len(g.cluster.calls()) != 1 || time.Since(start) != 0 {
				t.Errorf("born %d: %v after %s and %d attempts", tt.born, err, time.Since(start), len(g.cluster.calls()))
			}
			if got := g.cluster.calls()[0].req.Born.Index; got != tt.born {
				t.Errorf("it was sent with Born %d, the client gave %d", got, tt.born)
			}
		})
	}
}

// A position cached by another request also allows an immediate retry.
// Repeated refusals do not cause a busy loop.
func TestPositionFromAnotherRequestAllowsImmediateRetry(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newFixture(t, nil)
		g.dir.put(routeTo("b", 100))
		g.cluster.answer = func(ctx context.Context, c call) error {
			if c.req.ID == (api.RequestID{2}) {
				return forgetful(500, 900)(ctx, c)
			}
			<-time.After(ms(10))
			return forgetful(500, 890)(ctx, c)
		}
		start := time.Now()
		go func() {
			other := put()
			other.ID = api.RequestID{2}
			if _, err := g.Do(t.Context(), other); err != nil {
				t.Error(err)
			}
		}()
		if _, err := g.Do(t.Context(), put()); err != nil || time.Since(start) > ms(20) {
			t.Errorf("%v after %s", err, time.Since(start))
		}
	})
	synctest.Test(t, func(t *testing.T) {
		g := newFixture(t, nil)
		g.dir.put(routeTo("b", 100))
		at := uint64(100)
		g.cluster.answer = func(ctx context.Context, c call) error {
			at++
			return forgetful(1<<40, at)(ctx, c)
		}
		req := put()
		req.Deadline = time.Now().Add(ms(600))
		if _, err := g.Do(t.Context(), req); api.CodeOf(err) != api.CodeBehind || len(g.cluster.calls()) > 6 {
			t.Errorf("%v after %d attempts", err, len(g.cluster.calls()))
		}
	})
}
