package system

import (
	"cmp"
	"context"

	"tidal/roll/reports"
)

// HandoverWatcher is the part that a running roll takes in a handover. Its errors are of the type *GivenUpError.
type HandoverWatcher interface {
	// BeforeHandover and AfterHandover run the operator's hooks. isDone is false if it is unknown which node leads.
	BeforeHandover(ctx context.Context, node, successor string) error
	AfterHandover(ctx context.Context, node, successor string, isDone bool) error
	// RecordHold notes in the journal whether the poolers may be holding their clients.
	RecordHold(ctx context.Context, node string, isHolding bool) error
	// ReportHold offers a hold that has ended for the report, which keeps the longest.
	ReportHold(hold *reports.Hold)
	// Say tells the operator something about a node.
	Say(node, text string)
}

// GivenUpError is the failure of a handover that must not be repeated by itself, for example because each attempt makes
// clients wait. The roll pauses.
type GivenUpError struct {
	Reason string
	Hint   string // It may be empty.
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

// AroundHandover calls move between the operator's hooks. The second hook also runs after a failure, so that it can take
// back what the first one has done.
func (r *Recipe) AroundHandover(ctx context.Context, node, successor string, move func() error) error {
	watcher := r.Watcher()

	err := watcher.BeforeHandover(ctx, node, successor)
	if err == nil {
		err = move()
	}

	hookErr := watcher.AfterHandover(ctx, node, successor, err == nil)
	if err != nil && hookErr != nil {
		return &GivenUpError{Reason: err.Error() + "; and " + hookErr.Error()}
	}
	return cmp.Or(err, hookErr)
}

type nobodyWatches struct{}

func (nobodyWatches) BeforeHandover(context.Context, string, string) error      { return nil }
func (nobodyWatches) AfterHandover(context.Context, string, string, bool) error { return nil }
func (nobodyWatches) RecordHold(context.Context, string, bool) error            { return nil }
func (nobodyWatches) ReportHold(*reports.Hold)                                  {}
func (nobodyWatches) Say(string, string)                                        {}
