package system

import (
	"cmp"
	"context"
	"errors"
	"time"

	"tidal/roll/reports"
)

// HandoverRequest asks a profile to move the leadership away from a node.
type HandoverRequest struct {
	Leader string
	// Preferred has the ready nodes of the same group that stay up. Among equally good successors, the first one takes over.
	Preferred []string
	// Switchover is set if the leader goes on running afterwards.
	Switchover *Switchover
}

// Switchover is a handover that the operator has asked for, and that no stop follows.
type Switchover struct {
	// To is the only node that may take over. If it is empty, any node of the recipe may.
	To string
}

// Admits reports whether a node may take over. The id of a member that the recipe lacks is empty. A nil Switchover
// stands for the handover before a stop, which admits every member.
func (s *Switchover) Admits(node string) bool {
	if s == nil {
		return true
	}
	return node != "" && (s.To == "" || s.To == node)
}

// HandoverWatcher is the part that a running roll takes in a handover. Its errors are of the type *GivenUpError.
type HandoverWatcher interface {
	// BeforeHandover and AfterHandover run the operator's hooks. isDone is false if it is unknown which node leads.
	BeforeHandover(ctx context.Context, node, successor string) error
	AfterHandover(ctx context.Context, node, successor string, isDone bool) error
	// RecordHold notes in the journal whether the poolers may be holding their clients.
	RecordHold(ctx context.Context, node string, isHolding bool) error
	// ReportHold offers a hold that has ended for the report, which keeps the longest.
	ReportHold(hold *reports.Hold)
	// AwaitService waits until a node leads, and the canary and the applications' route have worked since a moment. Otherwise
	// its plain error says what still fails once limit has passed since then. With an empty node, only the clients count.
	AwaitService(ctx context.Context, node string, since time.Time, limit time.Duration) error
	// Say tells the operator something about a node.
	Say(node, text string)
}

// GivenUpError is the failure of a handover that must not be repeated by itself, for example because each attempt makes
// clients wait. The roll pauses.
type GivenUpError struct {
	Reason string
	Hint   string // It may be empty.
	// FailedSuccessor is set if that node has taken over, and has not served.
	FailedSuccessor string
}

// Error implements error.
func (e *GivenUpError) Error() string { return e.Reason }

// Watcher returns the roll that is running, or a stand-in that does nothing.
func (r *Recipe) Watcher() HandoverWatcher {
	if r.WatcherOfRoll == nil {
		return nobodyWatches{}
	}
	return cmp.Or[HandoverWatcher](r.WatcherOfRoll(), nobodyWatches{})
}

// Handover has a profile's steps for one change of the leader.
type Handover struct {
	// Successor is empty if there are several, as for the streams of NATS.
	Former, Successor string
	// Limit is the time in which the successor must serve, unless the recipe has the value ValueHandoverLimit.
	Limit time.Duration
	Move  func(ctx context.Context) error
	// BesideWait begins what must go on while tidal waits for the successor to serve. It returns at once, and may be nil.
	BesideWait func(ctx context.Context)

	// CheckReturn fails unless the successor is the only leader, and the former one could take over with every
	// acknowledged write. It changes nothing. MoveBack is called only after it has succeeded.
	CheckReturn func(ctx context.Context) error
	MoveBack    func(ctx context.Context) error
	// Diagnose returns the system's own reason why the successor does not serve, or "". It may be nil.
	Diagnose func(ctx context.Context) string
}

// HandOver moves the leadership between the operator's hooks, and takes it back unless the successor serves.
func (r *Recipe) HandOver(ctx context.Context, handover Handover) error {
	hasMoved, err := r.moveBetweenHooks(ctx, handover.Former, handover.Successor, handover.Move)
	if !hasMoved {
		return err
	}

	// Clients depend on what follows, so it also runs after a hook has failed, or the handover has used up its time.
	ctx = context.WithoutCancel(ctx)
	if handover.BesideWait != nil {
		handover.BesideWait(ctx)
	}
	return JoinFailures(r.takeBackUnlessServed(ctx, handover), err)
}

// moveBetweenHooks also runs the second hook after a failure, so that it can take back what the first one has done.
func (r *Recipe) moveBetweenHooks(ctx context.Context, node, successor string, move func(context.Context) error) (hasMoved bool, _ error) {
	watcher := r.Watcher()

	err := watcher.BeforeHandover(ctx, node, successor)
	if err == nil {
		err = move(ctx)
	}

	hookErr := watcher.AfterHandover(ctx, node, successor, err == nil)
	return err == nil, JoinFailures(err, hookErr)
}

// JoinFailures returns the one of two errors that is set. If both are, the handover is given up, with the hint of the first.
func JoinFailures(first, second error) error {
	if first == nil || second == nil {
		return cmp.Or(first, second)
	}

	joined := &GivenUpError{Reason: first.Error() + "; and " + second.Error()}
	if givenUp, isGivenUp := errors.AsType[*GivenUpError](first); isGivenUp {
		joined.Hint = givenUp.Hint
		joined.FailedSuccessor = givenUp.FailedSuccessor
	}
	return joined
}

type nobodyWatches struct{}

func (nobodyWatches) BeforeHandover(context.Context, string, string) error      { return nil }
func (nobodyWatches) AfterHandover(context.Context, string, string, bool) error { return nil }
func (nobodyWatches) RecordHold(context.Context, string, bool) error            { return nil }
func (nobodyWatches) ReportHold(*reports.Hold)                                  {}
func (nobodyWatches) Say(string, string)                                        {}

func (nobodyWatches) AwaitService(context.Context, string, time.Time, time.Duration) error {
	return nil
}
