package liveness

import (
	"testing"
	"time"

	"tidal/node/internal/format/wire"
)

func TestOverloadedPeerIsReportedOnlyWhileLive(t *testing.T) {
	p := watching(t)
	p.expect("b.4 lives")
	p.Heartbeat(p.inc, &wire.Heartbeat{Age: 3 * time.Second, Overloaded: true})
	p.runChecks(23, 50*time.Millisecond)
	p.expect()
	if !p.AnyOverloaded() || p.Overloaded() {
		t.Error("only b is overloaded")
	}
	p.runChecks(1, 50*time.Millisecond)
	p.expect("b is dead")
	if p.AnyOverloaded() {
		t.Error("a dead peer counts as overloaded")
	}
}

func TestRepeatedLateChecksMeanOverload(t *testing.T) {
	p := watching(t)
	p.runChecks(6, 50*time.Millisecond)
	p.expect("b.4 lives", "b is dead")
	p.runChecks(1, time.Minute)
	if p.Overloaded() {
		t.Error("a single pause counts as overload")
	}
	p.runChecks(2, 200*time.Millisecond)
	p.expect()
	if p.StalledAfter() != 4*time.Second {
		t.Errorf("after three late checks, a stall takes %v", p.StalledAfter())
	}
	p.heartbeat(0)
	p.runChecks(23, 50*time.Millisecond)
	p.expect("b.4 lives")
	p.runChecks(600, 50*time.Millisecond)
	if p.Overloaded() {
		t.Error("the overload does not end")
	}
}

func TestSluggishPeerIsRememberedForAWhile(t *testing.T) {
	p := watching(t)
	for _, step := range []struct {
		beat   wire.Heartbeat
		checks int
		want   time.Duration
	}{
		{wire.Heartbeat{Age: 500 * time.Millisecond}, 1, 0},
		{wire.Heartbeat{Age: 300 * time.Millisecond, Overloaded: true}, 1, 0},
		{wire.Heartbeat{Age: 500 * time.Millisecond, Overloaded: true}, 1, 10 * time.Second},
		{wire.Heartbeat{Overloaded: true}, 20, 9 * time.Second},
		{wire.Heartbeat{Overloaded: true}, 200, 0},
	} {
		p.Heartbeat(p.inc, &step.beat)
		p.runChecks(step.checks, 50*time.Millisecond)
		if got := p.Sluggish("b", p.now); got != step.want {
			t.Errorf("%+v: sluggish for %v", step, got)
		}
	}
}

// A new incarnation is sluggish only if this node was saturated in the last seconds.
func TestRestartedPeerIsSluggishOnlyAfterSaturation(t *testing.T) {
	for calmChecks, want := range map[int]time.Duration{0: 10 * time.Second, 200: 0} {
		p := watching(t)
		p.runChecks(5, 200*time.Millisecond)
		p.runChecks(calmChecks, 50*time.Millisecond)
		before := p.Sluggish("b", p.now)
		p.Hello(inc("b", 5))
		p.runChecks(1, 50*time.Millisecond)
		if got := p.Sluggish("b", p.now); before != 0 || got != want {
			t.Errorf("after %d calm checks: sluggish for %v before the restart, and for %v after it", calmChecks, before, got)
		}
	}
}
