package orders

import (
	"cmp"
	"context"
	"sync"
	"time"

	"tidal/node/api"
	"tidal/node/internal/state/meta"
	"tidal/node/kit/sleep"
	"tidal/node/rules/finalize"
)

// Times of the wait for the members. Nodes install their binary moments after a roll has ended, and
// need a moment to check a file that has changed.
const (
	confirmationWait = 3 * time.Second
	confirmationPoll = 100 * time.Millisecond
)

// Levels reads and raises the cluster's feature level.
type Levels interface {
	Level(ctx context.Context) (api.ClusterLevel, error)
	RaiseLevel(ctx context.Context, level uint64) (api.ClusterLevel, error)
}

// Finalizer raises the feature level only if every member is known to start again at that level.
// The change cannot be undone, and a binary that lacks the level cannot read the data afterwards.
type Finalizer struct {
	Levels

	// StatusOf asks a member for its own status.
	StatusOf func(ctx context.Context, node string) (*api.LocalStatus, error)
	View     func() *meta.View
}

// RaiseLevel implements server.Level.
func (f Finalizer) RaiseLevel(ctx context.Context, level uint64) (api.ClusterLevel, error) {
	now, err := f.Level(ctx) // this also brings the view up to date
	if err != nil {
		return now, err
	}
	wanted := cmp.Or(level, now.Possible)

	// The metadata itself refuses a level that a running release lacks, and any rise during a roll.
	mayRise := now.Level < wanted && wanted <= now.Possible
	if mayRise && f.View().OpenRoll() == nil {
		if err = f.awaitMembers(ctx, now.Members, wanted); err != nil {
			return now, err
		}
	}
	return f.Levels.RaiseLevel(ctx, wanted)
}

// awaitMembers waits briefly until every member is known to start at the given level.
func (f Finalizer) awaitMembers(ctx context.Context, members []api.MemberLevels, level uint64) error {
	deadline := time.Now().Add(confirmationWait)
	for {
		obstacles := make([]error, len(members))
		var requests sync.WaitGroup
		for i, member := range members {
			requests.Go(func() { obstacles[i] = f.checkMember(ctx, member.Node, level) })
		}
		requests.Wait()

		err := cmp.Or(obstacles...)
		if err == nil || time.Now().After(deadline) || !sleep.For(ctx, confirmationPoll) {
			return err
		}
	}
}

// checkMember returns a conflict unless a member is known to start at the given level.
func (f Finalizer) checkMember(ctx context.Context, node string, level uint64) error {
	ctx, cancel := context.WithTimeout(ctx, nodeStateTimeout)
	defer cancel()

	status, err := f.StatusOf(ctx, node)
	if err != nil {
		return finalize.Unanswered(node, err)
	}
	return finalize.Check(status, level)
}
