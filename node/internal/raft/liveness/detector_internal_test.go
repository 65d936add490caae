package liveness

import (
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"tidal/node/api"
	"tidal/node/internal/format/wire"
)

// recorder is a Listener that records notifications.
type recorder struct{ events []string }

// Alive implements Listener.
func (t *recorder) Alive(node string, start uint64) {
	t.events = append(t.events, fmt.Sprintf("%s.%d lives", node, start))
}

// Dead implements Listener.
func (t *recorder) Dead(node string) { t.events = append(t.events, node+" is dead") }

// fixture is a node that watches b.
type fixture struct {
	*testing.T
	*Detector
	recorder
	now time.Time
	at  time.Time // time of the last byte from b
	inc api.Incarnation
}

func watching(t *testing.T) *fixture {
	t.Helper()
	p := &fixture{T: t, now: time.Unix(1000, 0)}
	p.Detector = New(Options{Listener: &p.recorder})
	p.inc = inc("b", 4)
	p.Hello(p.inc)
	p.receive()
	return p
}

func (p *fixture) receive() { p.at = p.now }

// runChecks runs a number of checks at an interval.
func (p *fixture) runChecks(times int, every time.Duration) {
	for range times {
		p.now = p.now.Add(every)
		p.Check(p.now, every, silentAfter/checks, func(string) (api.Incarnation, time.Time) { return p.inc, p.at })
	}
}

func (p *fixture) heartbeat(age time.Duration, hears ...string) {
	p.receive()
	p.Heartbeat(p.inc, &wire.Heartbeat{Age: age, Hears: hears})
}

// expect asserts the notifications since its last call.
func (p *fixture) expect(want ...string) {
	p.Helper()
	if !slices.Equal(p.events, want) {
		p.Errorf("the host was notified of %q, want %q", p.events, want)
	}
	p.events = nil
}

func TestSilentPeerIsDown(t *testing.T) {
	p := watching(t)
	p.expect("b.4 lives")
	p.runChecks(5, 50*time.Millisecond)
	p.receive() // any byte will do
	p.runChecks(5, 50*time.Millisecond)
	p.expect()
	p.runChecks(1, 50*time.Millisecond)
	p.expect("b is dead")
	p.runChecks(20, 50*time.Millisecond)
	p.expect()
	p.receive()
	p.runChecks(1, 50*time.Millisecond)
	p.expect("b.4 lives")
}

func TestLongerCheckIntervalDoesNotDelayDetection(t *testing.T) {
	p := watching(t)
	p.expect("b.4 lives")
	step := silentAfter / checks
	look := func(due time.Duration) {
		t.Helper()
		if got := p.NextCheck(); got != due {
			t.Errorf("%v after the last heartbeat: the next check is due in %v, want %v", p.now.Sub(p.at), got, due)
		}
		p.now = p.now.Add(due)
		p.Check(p.now, due, due, func(string) (api.Incarnation, time.Time) { return p.inc, p.at })
	}
	look(2 * step)
	look(2 * step)
	p.at = p.now.Add(step)
	look(2 * step)
	if got := p.mu.peers["b"].silent; got != step {
		t.Errorf("silent for %v, %v after the last heartbeat", got, step)
	}
	look(2 * step)
	look(2 * step)
	p.expect()
	look(step)
	p.expect("b is dead")
	look(2 * step)
}

func TestPausedNodeMarksNoPeerDown(t *testing.T) {
	p := watching(t)
	p.expect("b.4 lives")
	p.runChecks(10, 20*time.Second)
	p.runChecks(100, 80*time.Millisecond)
	p.runChecks(6*overloadStretch-1, 50*time.Millisecond)
	p.expect()
	p.runChecks(1, 50*time.Millisecond)
	p.expect("b is dead")
}

// A peer with a blocked raft loop is down despite its heartbeats.
func TestPeerWithStalledLoopIsDown(t *testing.T) {
	p := watching(t)
	p.expect("b.4 lives")
	for _, age := range []time.Duration{0, 100 * time.Millisecond, 999 * time.Millisecond} {
		p.heartbeat(age)
		p.runChecks(1, 50*time.Millisecond)
	}
	p.expect()
	p.heartbeat(time.Second)
	p.expect("b is dead")
	p.Hello(p.inc) // its handshakes still work
	p.heartbeat(1100 * time.Millisecond)
	p.runChecks(1, 50*time.Millisecond)
	p.expect()
	p.heartbeat(20 * time.Millisecond)
	p.expect("b.4 lives")
}

// After a refused connection, only a hello revives a peer, not data still in flight.
func TestRefusedConnectionMarksPeerDownUntilHello(t *testing.T) {
	p := watching(t)
	p.expect("b.4 lives")
	p.Refused(inc("b", 3)) // an earlier incarnation
	p.Refused(inc("c", 1)) // an unknown node
	p.expect()
	p.Refused(p.inc)
	p.expect("b is dead")
	p.heartbeat(0)
	p.runChecks(1, 50*time.Millisecond)
	p.expect()
	p.Hello(p.inc) // a firewall was in the way
	p.expect("b.4 lives")
}

// A newer incarnation ends the old session, and that an older one is ignored.
func TestOnlyNewerIncarnationEndsSession(t *testing.T) {
	p := watching(t)
	was := p.Session("b")
	p.Hello(inc("b", 3))
	p.expect("b.4 lives")
	p.Hello(inc("b", 5))
	p.expect("b.5 lives")
	if !errors.Is(was.Err(), errRestarted) {
		t.Errorf("the previous incarnation: %v", was.Err())
	}
	p.heartbeat(5 * time.Second) // from the previous incarnation
	p.expect()
	p.Replaced("b")
	if p.Session("b") != nil {
		t.Error("a node with a new disk keeps its old session")
	}
	p.Hello(inc("b", 1))
	p.expect("b.1 lives")
}

func TestFindsLivePeerThatHearsANode(t *testing.T) {
	p := watching(t)
	p.Hello(inc("c", 1))
	p.heartbeat(0, "a", "c")
	if got := p.Via("c"); got != "b" {
		t.Errorf("%q hears c, want b", got)
	}
	if got := p.Up(); !slices.Equal(got, []string{"b", "c"}) {
		t.Errorf("%q live", got)
	}
	p.Refused(p.inc)
	if got := p.Via("c"); got != "" {
		t.Errorf("%q hears c, and is dead", got)
	}
}

func inc(node string, start uint64) api.Incarnation { return api.Incarnation{Node: node, Start: start} }
