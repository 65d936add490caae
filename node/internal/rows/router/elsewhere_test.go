package router_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"tidal/node/api"
)

// stalledFixture returns a fixture whose node cannot update its directory. Node b can, and has no tables yet.
func stalledFixture(t *testing.T) *fixture {
	t.Helper()
	g := newFixture(t, nil)
	g.dir.mu.knows = "b"
	return g
}

// This test asks a node for a table that it cannot learn of: another one
// serves the request.
func TestUnknownTableIsServedByNodeThatKnowsIt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, req := range []*api.Request{put(), read()} {
			g := stalledFixture(t)
			resp, err := g.Do(t.Context(), req)
			if err != nil || string(resp.Value) != "b" || !g.cluster.calls()[0].relay {
				t.Errorf("%v: %+v, %v", req.Op, resp, err)
			}
		}
	})
}

// Attempts without effect are retried until the deadline, or until the
// directory recovers.
func TestUnresolvedTableIsRetriedUntilDeadline(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := stalledFixture(t)
		g.cluster.answer = failing(api.CodeNoOwner)
		begun := time.Now()
		_, err := g.Do(t.Context(), put())
		if took := time.Since(begun); api.CodeOf(err) != api.CodeNoOwner || api.AsError(err).RetryAfter == 0 || took != api.Patience {
			t.Errorf("after %v: %v", took, err)
		}
		if n := len(g.cluster.calls()); n < 30 || n > 33 {
			t.Errorf("asked %d times", n)
		}
		g.cluster.answer = func(context.Context, call) error {
			g.dir.mu.Lock()
			defer g.dir.mu.Unlock()
			g.dir.mu.knows = ""
			return &api.Error{Code: api.CodeNoOwner}
		}
		if _, err := g.Do(t.Context(), put()); api.CodeOf(err) != api.CodeTableNotFound {
			t.Errorf("a table that does not exist: %v", err)
		}
	})
}

// A possibly applied write without a table id is not retried, because it
// could reach a recreated table.
func TestWriteWithoutTableIDIsNotRetried(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := stalledFixture(t)
		g.cluster.answer = failing(api.CodeOutcomeUnknown)
		if _, err := g.Do(t.Context(), put()); api.CodeOf(err) != api.CodeOutcomeUnknown || g.cluster.nodes() != "b" {
			t.Errorf("asked %q: %v", g.cluster.nodes(), err)
		}
		if _, err := g.Do(t.Context(), read()); api.CodeOf(err) != api.CodeOutcomeUnknown || len(g.cluster.calls()) < 30 {
			t.Errorf("a read is asked again: %d, %v", len(g.cluster.calls()), err)
		}
	})
}
