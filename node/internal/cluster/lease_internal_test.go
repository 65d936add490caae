package cluster

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"tidal/node/api"
	"tidal/node/internal/format/wire"
	"tidal/node/internal/raft/rafthost"
)

// onLog calls a function before each record.
type onLog struct {
	slog.Handler

	f func()
}

// Enabled implements slog.Handler.
func (onLog) Enabled(context.Context, slog.Level) bool { return true }

// Handle implements slog.Handler.
func (h onLog) Handle(context.Context, slog.Record) error { h.f(); return nil }

// If a metadata leader appears between a failed attempt and the wait,
// the node requests its lease immediately.
func TestLeaseIsRequestedAsSoonAsLeaderAppears(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newMetaFixture(t)
		c := idleCluster(w.state.View())
		asked := make(chan time.Time, 1)
		c.o.Net = &peers{calls: map[string]func(context.Context) error{"b": func(context.Context) error {
			asked <- time.Now()
			return errors.New("busy")
		}}}
		c.o.Log = slog.New(onLog{slog.DiscardHandler, func() { // when it logs the missing lease
			c.Observe(rafthost.Event{Group: uint64(api.MetaGroup), State: rafthost.State{Lead: 2, Term: 3}})
		}})
		ctx, cancel := context.WithCancel(t.Context())
		done := make(chan error)
		start := time.Now()
		go func() { done <- c.Lease.renewLease(ctx) }()
		if waited := (<-asked).Sub(start); waited != 0 {
			t.Errorf("it waited %v", waited)
		}
		cancel()
		if err := <-done; err != nil {
			t.Error(err)
		}
	})
}

func TestLeaderExpiresLeaseOnTime(t *testing.T) {
	start := time.Unix(1000, 0)
	at := func(d time.Duration) time.Time { return start.Add(d) }
	held := []wire.Lease{{Incarnation: inc("b", 1)}, {Incarnation: inc("c", 1)}}
	look := func(l *renewals, from, to time.Duration) []api.Incarnation {
		for d := from; d <= to; d += 250 * time.Millisecond {
			if dead := l.expired(held, at(d)); dead != nil {
				return dead
			}
		}
		return nil
	}
	fresh := func() *renewals {
		l := &renewals{}
		l.reset()
		return l
	}

	l := &renewals{}
	l.renew(inc("b", 1), start)
	if dead := look(l, 0, time.Hour); dead != nil {
		t.Errorf("before it leads, it expires the leases of %v", dead)
	}
	l = fresh()
	if dead := look(l, 0, leaseTTL+leaseSkew); dead != nil {
		t.Errorf("a new leader expires the leases of %v within ttl and skew", dead)
	}
	if dead := l.expired(held, at(leaseTTL+leaseSkew+time.Millisecond)); len(dead) != 2 {
		t.Errorf("after ttl and skew the leases of %v are expired, want both", dead)
	}

	l = fresh()
	for s := range 20 {
		l.renew(inc("b", 1), at(time.Duration(s)*time.Second))
		if dead := look(l, time.Duration(s)*time.Second, time.Duration(s)*time.Second+750*time.Millisecond); (s < 3 && dead != nil) || (s > 4 && fmt.Sprint(dead) != fmt.Sprint([]api.Incarnation{inc("c", 1)})) {
			t.Fatalf("after %d s the leases of %v are expired, and only c does not renew", s, dead)
		}
	}

	// The leader is suspended for a minute, while renewals wait in its sockets.
	l = fresh()
	look(l, 0, 2*time.Second)
	if dead := look(l, time.Minute, time.Minute+time.Second); dead != nil {
		t.Errorf("right after a stall the leases of %v are expired: no node could have renewed", dead)
	}
	if dead := look(l, time.Minute+time.Second+250*time.Millisecond, 2*time.Minute); len(dead) != 2 {
		t.Errorf("long after a stall the leases of %v are expired, want both", dead)
	}

	l = fresh()
	look(l, 0, 3*time.Second)
	l.reset()
	if dead := look(l, 3250*time.Millisecond, 6500*time.Millisecond); dead != nil {
		t.Errorf("a re-elected leader expires the leases of %v", dead)
	}
}

// The meta leader's own address is dialled by a peer,
// and one that is frozen must not use up the time to ask another.
func TestFrozenPeerDoesNotDelayLeadersAddressCheck(t *testing.T) {
	frozen := func(ctx context.Context) error { <-ctx.Done(); return ctx.Err() }
	fine := func(context.Context) error { return nil }
	refused := func(context.Context) error { return &api.Error{Code: api.CodeNotReady, Message: "no answer there"} }
	broken := func(context.Context) error { return errors.New("broken") }
	for _, test := range []struct {
		name  string
		b, c  func(context.Context) error
		heard map[string]bool
		asked string
		want  string
	}{
		{"both answer", fine, fine, map[string]bool{"b": true, "c": true}, "[b]", ""},
		{"b is frozen", frozen, fine, map[string]bool{"c": true}, "[c]", ""},
		{"b's connection breaks", broken, fine, map[string]bool{"b": true, "c": true}, "[b c]", ""},
		{"b met nobody", refused, fine, map[string]bool{"b": true, "c": true}, "[b]", "no answer there"},
		{"both break", broken, broken, map[string]bool{"b": true, "c": true}, "[b c]", "no other node could be asked to dial http://a: broken"},
		{"nobody is heard", fine, fine, nil, "[]", "no other node could be asked to dial http://a: no peer is reachable"},
	} {
		t.Run(test.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				p := &peers{calls: map[string]func(context.Context) error{"b": test.b, "c": test.c}, heard: test.heard}
				c := idleCluster(newMetaFixture(t).state.View())
				c.o.Net = p
				ctx, cancel := context.WithTimeout(t.Context(), 3*time.Second)
				defer cancel()
				err := c.Lease.prove(ctx, c.Lease.request())
				if (err == nil) != (test.want == "") || (err != nil && !strings.Contains(err.Error(), test.want)) {
					t.Errorf("%v, want %q", err, test.want)
				}
				if got := fmt.Sprint(p.asked); got != test.asked {
					t.Errorf("asked %s, want %s", got, test.asked)
				}
			})
		})
	}
}

// An admitted node requests no lease, and so serves nothing, until it
// has read the metadata.
func TestNewcomerReadsMetadataBeforeRequestingLease(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newMetaFixture(t)
		c := idleCluster(w.state.View())
		p := &peers{calls: map[string]func(context.Context) error{"b": func(context.Context) error { return errors.New("busy") }}}
		c.o.Net, c.o.Identity.Replica = p, 9
		c = New(c.o)
		c.view.Store(w.state.View())
		c.Metadata.state.Store(&rafthost.State{Lead: 2, Term: 3})
		ctx, cancel := context.WithCancel(t.Context())
		done := make(chan error)
		go func() { done <- c.Lease.renewLease(ctx) }()
		<-time.After(5 * time.Second)
		synctest.Wait()
		if len(p.asked) > 0 || !strings.Contains(c.Lease.Waiting(), "the metadata is not here yet") {
			t.Errorf("it asked %v, and waits for %q", p.asked, c.Lease.Waiting())
		}
		c.Metadata.mu.Lock()
		c.Metadata.mu.meta.Lead()
		c.Metadata.mu.Unlock()
		<-time.After(5 * time.Second)
		cancel()
		if err := <-done; err != nil || len(p.asked) == 0 {
			t.Errorf("caught up, it asked %v: %v", p.asked, err)
		}
	})
}
