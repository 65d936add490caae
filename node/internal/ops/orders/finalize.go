package orders

import (
	"context"
	"fmt"
	"slices"
	"time"

	"tidal/node/api"
	"tidal/node/internal/state/meta"
	"tidal/node/unstable/sleep"
	"tidal/node/unstable/trial"
)

// Times of the wait for the trials. Nodes install their binary moments after a roll has ended.
const (
	confirmationWait = 3 * time.Second
	confirmationPoll = 100 * time.Millisecond
)

// Levels reads and raises the cluster's feature level.
type Levels interface {
	Level(ctx context.Context) (api.ClusterLevel, error)
	RaiseLevel(ctx context.Context, level uint64) (api.ClusterLevel, error)
}

// Finalizer raises the feature level only when no node is on trial. After a crash such a node
// would start its old binary, which cannot read the new level.
type Finalizer struct {
	Levels

	Nodes func(context.Context) ([]api.Node, error)
	View  func() *meta.View
}

// RaiseLevel implements server.Level.
func (f Finalizer) RaiseLevel(ctx context.Context, level uint64) (api.ClusterLevel, error) {
	now, err := f.Level(ctx) // this also brings the view up to date
	if err != nil {
		return now, err
	}
	rises := now.Possible > now.Level && (level == 0 || level > now.Level)
	// The metadata itself refuses the change while a roll is open.
	if last := f.View().LastRoll(); rises && last != nil && !last.Status.Open() {
		if err = f.awaitTrials(ctx); err != nil {
			return now, err
		}
	}
	return f.Levels.RaiseLevel(ctx, level)
}

func (f Finalizer) awaitTrials(ctx context.Context) error {
	deadline := time.Now().Add(confirmationWait)
	for {
		nodes, err := f.Nodes(ctx)
		if err != nil {
			return err
		}
		err = checkNoTrial(f.View(), nodes)
		if err == nil || time.Now().After(deadline) || !sleep.For(ctx, confirmationPoll) {
			return err
		}
	}
}

// checkNoTrial returns a conflict if a node may start an older binary than it last ran.
func checkNoTrial(view *meta.View, nodes []api.Node) error {
	for i := range nodes {
		node := &nodes[i]
		answered := node.Phase != ""
		switch {
		case node.OnTrial:
			return &api.Error{
				Code:    api.CodeConflict,
				Message: fmt.Sprintf("node %s is on trial: its next start would run its old binary", node.Node),
				Hint:    "a completed `tidal roll` confirms the trial, and `tidal roll rollback` ends it",
			}
		case !answered && lastTrialWasCutShort(view, node.Node):
			return &api.Error{
				Code:    api.CodeConflict,
				Message: fmt.Sprintf("node %s does not answer, and its upgrade was aborted: its next start may run its old binary", node.Node),
				Hint:    "start the node, or remove it",
			}
		}
	}
	return nil
}

// lastTrialWasCutShort reports whether the last roll that put a node on trial was aborted.
func lastTrialWasCutShort(view *meta.View, node string) bool {
	for _, roll := range slices.Backward(view.Rolls) {
		if requestedTrial(roll, node) != (trial.Terms{}) {
			return roll.Status != api.RollDone
		}
	}
	return false
}
