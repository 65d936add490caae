package router_test

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"tidal/node/api"
	"tidal/node/internal/rows/router"
	"tidal/node/internal/sys/quota"
)

func largePut() *api.Request {
	req := put()
	req.Value = make([]byte, 1<<20)
	return req
}

// This test floods one table with large writes that take 3 s, from clients and from another node.
func TestFloodOfLargeWritesStaysWithinBudget(t *testing.T) {
	for _, forwarded := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			g := newFixture(t, nil)
			g.dir.own("a", 1)
			g.cluster.answer = func(context.Context, call) error { <-time.After(3 * time.Second); return nil }
			do := g.Do
			if forwarded {
				do = g.Serve
			}
			for _, retryAfter := range []time.Duration{time.Second, 3 * time.Second} {
				before := len(g.cluster.calls())
				for range 40 {
					go func() { _, _ = do(t.Context(), largePut()) }()
					<-time.After(time.Millisecond)
				}
				_, err := do(t.Context(), largePut())
				if n := len(g.cluster.calls()) - before; n != 24 || api.CodeOf(err) != api.CodeTooMany || api.AsError(err).RetryAfter.Round(time.Second) != retryAfter {
					t.Errorf("forwarded %t: %d writes were admitted, then %#v", forwarded, n, err)
				}
				if _, err = do(t.Context(), put()); err != nil {
					t.Errorf("a small write: %v", err)
				}
			}
		})
	}
}

// A stuck table is refused early and leaves room for others, but not while it merely waits for an owner.
func TestStuckTableIsRefusedEarly(t *testing.T) {
	for owner, want := range map[string]api.Code{"a": api.CodeTooMany, "": ""} {
		synctest.Test(t, func(t *testing.T) {
			g := newFixture(t, nil)
			g.dir.own(owner, 1)
			g.cluster.answer = func(ctx context.Context, _ call) error { <-ctx.Done(); return nil }
			others := 0
			for i := range 60 {
				go func() { _, _ = g.Do(t.Context(), largePut()) }()
				synctest.Wait()
				if g.Admit(quota.Holder{Table: fmt.Sprint("other", i)}, 1<<20) == nil {
					others++
				}
			}
			if err := g.Admit(quota.Holder{Table: "t"}, 1<<20); api.CodeOf(err) != want || others < 50 { // names can share a counter
				t.Errorf("owner %q: %v; %d of 60 other tables were admitted", owner, err, others)
			}
			<-time.After(time.Minute)
		})
	}
}

// Large writes give way only while small ones are both many and slow.
func TestLargeWritesYieldOnlyToManySlowSmallOnes(t *testing.T) {
	for _, c := range []struct {
		small   int
		latency time.Duration
		want    int
	}{{100, time.Second, 2}, {50, time.Second, 24}, {100, 100 * time.Millisecond, 24}} {
		synctest.Test(t, func(t *testing.T) {
			g := newFixture(t, nil)
			g.dir.own("a", 1)
			g.cluster.answer = func(context.Context, call) error { <-time.After(c.latency); return nil }
			admitted := func(count int, request func() *api.Request) int {
				before := len(g.cluster.calls())
				for range count {
					go func() { _, _ = g.Do(t.Context(), request()) }()
					synctest.Wait()
				}
				return len(g.cluster.calls()) - before
			}
			admitted(c.small, put)
			<-time.After(2 * c.latency)
			admitted(c.small, put)
			if got := admitted(40, largePut); got != c.want || g.Congested() != (c.want == 2) {
				t.Errorf("%+v: %d large writes were admitted; congested: %t", c, got, g.Congested())
			}
			<-time.After(time.Minute)
			if g.Congested() {
				t.Errorf("%+v: the congestion does not end", c)
			}
		})
	}
}

func TestRefuseLargeWritesLetsSmallOnesPass(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newFixture(t, nil)
		g.dir.own("a", 1)
		g.cluster.answer = func(context.Context, call) error { return nil }
		g.RefuseLargeWrites()
		if _, err := g.Do(t.Context(), largePut()); api.CodeOf(err) != api.CodeTooMany || !strings.Contains(err.Error(), "restarts") {
			t.Errorf("a large write: %v", err)
		}
		if _, err := g.Do(t.Context(), put()); err != nil {
			t.Errorf("a small write: %v", err)
		}
	})
}

func TestLargeWriteIsInProgressUntilItsOwnerAnswers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newFixture(t, nil)
		g.dir.own("a", 1)
		answers := make(chan error)
		g.cluster.answer = func(context.Context, call) error { return <-answers }
		for _, c := range []struct {
			req   *api.Request
			large bool
		}{{put(), false}, {largePut(), true}} {
			go func() { _, _ = g.Do(t.Context(), c.req) }()
			synctest.Wait()
			waiting := g.HasLargeWrites()
			answers <- nil
			synctest.Wait()
			if waiting != c.large || g.HasLargeWrites() {
				t.Errorf("a write of %d bytes counts as large: %t while it waits, %t afterwards", c.req.Size(), waiting, g.HasLargeWrites())
			}
		}
	})
}

func TestClientsAndTablesLeaveRoomAndAdminsHaveAReserve(t *testing.T) {
	for name, c := range map[string]struct {
		owner   string
		request api.Request
	}{
		"in progress":      {"a", *largePut()},
		"without an owner": {"", *largePut()},
		"forwarded polls":  {"b", api.Request{Op: api.OpPoll, Table: "t"}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var meter quota.Meter
				g := newFixture(t, func(o *router.Options) { o.Meter = &meter })
				g.dir.own(c.owner, 1)
				g.cluster.answer = func(ctx context.Context, _ call) error { <-ctx.Done(); return nil }
				flood := func(client string, role api.Role) (held int) {
					_, before := meter.Counts(quota.Admission)
					for ; held < 10_000; held++ {
						req := c.request
						req.Principal = api.Principal{Name: client, Role: role}
						go func() { _, _ = g.Do(t.Context(), &req) }()
						synctest.Wait()
						if _, refused := meter.Counts(quota.Admission); refused > before {
							break
						}
					}
					return held
				}
				first := flood("first", api.RoleWriter)
				second := flood("second", api.RoleWriter)
				third := flood("third", api.RoleWriter)
				admin := flood("admin", api.RoleAdmin)
				if second == 0 || second > first/5 || third != 0 || admin == 0 {
					t.Errorf("the clients of one table hold %d, %d and %d requests, and an admin %d", first, second, third, admin)
				}
				<-time.After(time.Minute)
				if again := flood("first", api.RoleWriter); again != first {
					t.Errorf("afterwards the first client holds %d, want %d", again, first)
				}
				<-time.After(time.Minute)
			})
		})
	}
}

func TestOnlyACongestedNodeRefusesALargeWriteThatIsLateForTheNextOwner(t *testing.T) {
	for _, c := range []struct {
		small int
		held  time.Duration
		first api.Code
		want  api.Code
	}{
		{100, 5 * time.Second, api.CodeStaleOwner, api.CodeTooMany},
		{100, time.Second, api.CodeStaleOwner, ""},
		{100, 5 * time.Second, api.CodeOutcomeUnknown, ""},
		{0, 5 * time.Second, api.CodeStaleOwner, ""},
	} {
		synctest.Test(t, func(t *testing.T) {
			g := newFixture(t, nil)
			g.dir.own("a", 1)
			g.cluster.answer = func(context.Context, call) error { <-time.After(time.Second); return nil }
			var small sync.WaitGroup
			for range c.small {
				small.Go(func() { _, _ = g.Do(t.Context(), put()) })
				synctest.Wait()
			}
			small.Wait()
			fail := failOnce(c.first)
			g.cluster.answer = func(ctx context.Context, k call) error {
				err := fail(ctx, k)
				if err != nil {
					<-time.After(c.held)
				}
				return err
			}
			if _, err := g.Do(t.Context(), largePut()); api.CodeOf(err) != c.want {
				t.Errorf("%+v: %v", c, err)
			}
		})
	}
}
