//go:build unix

package main

import (
	"context"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"tidal/cmd/tidal/e2e/tier"
	"tidal/node"
	"tidal/node/api"
	"tidal/node/config"
)

// slowConn delays each answer, so that contenders pass their first checks before any of them has claimed.
type slowConn struct {
	net.Conn

	writes atomic.Int64
}

func (c *slowConn) Write(p []byte) (int, error) {
	c.writes.Add(1)
	return c.Conn.Write(p)
}

func (c *slowConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	if err == nil && c.writes.Load() > 2 { // a handshake holds a mutex, which stops virtual time
		<-time.After(300 * time.Millisecond)
	}
	return n, err
}

func TestThreeSafeDrainsAtOnceKeepTheQuorum(t *testing.T) {
	tier.SkipBelow(t, tier.Smoke)
	synctest.Test(t, func(t *testing.T) {
		s := newSite(t)
		s.work()
		var admitted atomic.Int64
		var reboots sync.WaitGroup
		for id, m := range s.machines {
			reboots.Go(func() {
				var said strings.Builder
				a := s.app(&said)
				dial := a.Dial
				a.Dial = func(ctx context.Context, network, address string) (net.Conn, error) {
					conn, err := dial(ctx, network, address)
					return &slowConn{Conn: conn}, err
				}
				if err := a.runLine(t.Context(), []string{"tidal", "node", "drain", id, "--safe", "--timeout", "5m"}); err != nil {
					t.Errorf("%v\n%s", err, &said)
					return
				}
				if admitted.Add(1) > 1 {
					t.Errorf("node %s is admitted beside another node", id)
				}
				s.pass(5 * time.Second)
				m.powerOff()
				s.pass(15 * time.Second)
				admitted.Add(-1)
				s.boot(id)
			})
		}
		reboots.Wait()
		s.do("wait ready")
		if n := s.failures.Load(); n > 0 {
			t.Errorf("%d writes have failed", n)
		}
	})
}

func TestDrainFailsIfItIsUnknownWhetherAQuorumNeedsTheNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSite(t)
		for _, m := range s.machines {
			m.powerOff()
		}
		s.expect("node drain a", 4, "it is unknown whether a quorum needs node a")
	})
}

func TestSafeDrainWaitsForARollAndForTheClaimOfADeadCaller(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSite(t)
		s.expect("node drain z --safe", 1, "no node z")
		s.startRoll()
		s.expect("node drain a --safe --timeout 5s", 6, "roll 1 is running")
		s.do("roll abort --force --reason gone --yes")
		s.do("node drain a --safe --ttl 10s")
		s.expect("node drain b --safe --timeout 5s", 6, "not ready: a")
		s.do("node drain b --safe")
		s.expect("node list", 0, `a +serving .*\nb +draining +serving +0 `)
	})
}

func TestSafeDrainWaitsForAPausedRoll(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSite(t)
		s.startRoll()
		_, err := s.connect("admin").ChangeRoll(t.Context(), api.RollEnd, 1, api.RollChange{Epoch: 1, Status: api.RollPaused})
		s.check(err)
		s.expect("node drain a --safe --timeout 10s", 6, "roll 1 is paused")
	})
}

func TestDrainThatTimesOutLeavesNoClaim(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSite(t)
		if said := s.expect("node drain a --wait", 0, "owns nothing"); strings.Contains(said, "warning") {
			t.Errorf("a safe drain warns:\n%s", said)
		}
		s.do("node drain b --wait --allow-unavailable")
		s.expect("node drain c --wait --timeout 3s --allow-unavailable", 6, "a quorum needs node c")
		s.do("wait ready --node c --timeout 3s")
	})
}

func TestHeldSafeDrainEndsWithTheRestartOfItsNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSite(t)
		ctx, interrupt := context.WithTimeout(t.Context(), 2*time.Minute)
		defer interrupt()
		var said strings.Builder
		ended := make(chan error)
		go func() {
			ended <- s.app(&said).runLine(ctx, []string{"tidal", "node", "drain", "a", "--safe", "--hold"})
		}()
		s.pass(10 * time.Second)
		s.machines["a"].powerOff()
		s.boot("a")
		if err := <-ended; err != nil || ctx.Err() != nil {
			t.Errorf("the command has ended with %v, and its interrupt with %v:\n%s", err, ctx.Err(), &said)
		}
		s.do("wait ready --node a")
	})
}

func TestRestartIsRefusedIfTheNodeWouldAdvertiseLoopback(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSite(t)
		m := s.machines["a"]
		next := m.options.Config
		next.Node.Advertise = "https://localhost:8433"
		m.options.NextConfig = func() (config.Config, error) { return next, nil }
		m.options.Program = struct{ node.Program }{} // the refusal precedes its use
		m.powerOff()
		s.boot("a")
		s.do("wait ready")
		s.expect("roll --dry-run", 7, "other machines cannot reach")
	})
}
