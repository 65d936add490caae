package liveness

import (
	"testing"
	"time"

	"tidal/node/internal/wire"
)

func TestOverloadedPeer(t *testing.T) {
	p := watching(t)
	p.expect("b.4 lives")
	p.Heartbeat(p.inc, &wire.Heartbeat{Age: 3 * time.Second, Overloaded: true})
	p.runChecks(23, 50*time.Millisecond)
	if p.expect(); !p.AnyOverloaded() || p.Overloaded() {
		t.Error("only b is overloaded")
	}
	p.runChecks(1, 50*time.Millisecond)
	if p.expect("b is dead"); p.AnyOverloaded() {
		t.Error("a dead peer counts as overloaded")
	}
}

func TestOwnOverload(t *testing.T) {
	p := watching(t)
	p.runChecks(6, 50*time.Millisecond)
	p.expect("b.4 lives", "b is dead")
	if p.runChecks(1, time.Minute); p.Overloaded() {
		t.Error("a single pause counts as overload")
	}
	p.runChecks(2, 200*time.Millisecond)
	if p.expect(); p.StalledAfter() != 4*time.Second {
		t.Errorf("after three late checks, a stall takes %v", p.StalledAfter())
	}
	p.heartbeat(0)
	p.runChecks(23, 50*time.Millisecond)
	p.expect("b.4 lives")
	if p.runChecks(600, 50*time.Millisecond); p.Overloaded() {
		t.Error("the overload does not end")
	}
}
