package roll

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"tidal/node/api"
	"tidal/roll/checks"
	"tidal/roll/clusterview"
	"tidal/roll/plans"
)

// companion is a node that runs on the same machine as the node being rolled. It belongs to a neighbour,
// or to the same cluster.
type companion struct {
	plans.SharedHost

	runner *Runner
	node   clusterview.Node // the node as it was when it passed its checks
}

// batch returns the companion and the other nodes of its cluster that stop with it.
func (c *companion) batch() []string { return c.runner.Plan.NodesOnMachineOf(c.OtherNode) }

func (r *Runner) companionsOf(id string) []*companion {
	return slices.Concat(r.ownCompanionsOf(id), r.neighbourCompanionsOf(id))
}

// ownCompanionsOf returns the other nodes of this cluster that the given node takes through a reboot. In the
// roll of a neighbour there are none, because the main roll leads all nodes of the machine.
func (r *Runner) ownCompanionsOf(id string) []*companion {
	if r.main != nil || !r.Plan.IsFirstOnMachine(id) {
		return nil
	}

	var companions []*companion
	for _, other := range r.Plan.NodesOnMachineOf(id)[1:] {
		shared := plans.SharedHost{Node: id, Cluster: r.Plan.Cluster, OtherNode: other}
		companions = append(companions, &companion{SharedHost: shared, runner: r})
	}
	return companions
}

func (r *Runner) neighbourCompanionsOf(id string) []*companion {
	var companions []*companion
	for _, shared := range r.Plan.SharedHosts {
		if shared.Node == id {
			companions = append(companions, &companion{SharedHost: shared, runner: r.Neighbours[shared.Cluster]})
		}
	}
	return companions
}

// forEachCompanion calls step for each companion. It stops at the first failure, and converts that
// into an error of the main roll.
func forEachCompanion(companions []*companion, step func(*companion) error) error {
	for _, c := range companions {
		err := step(c)
		if isOfNeighbour := c.runner.main != nil; err != nil && isOfNeighbour {
			return c.runner.main.neighbourError(c.Cluster, err)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// neighbourError converts an error of a neighbour's roll into an error of the main roll that names
// the neighbour. If the neighbour's lock was lost, the main roll only pauses, because it still
// holds its own lock.
func (r *Runner) neighbourError(cluster string, err error) error {
	if errors.Is(err, ErrTaken) {
		return &TroubleError{Why: lostLockText(cluster)}
	}
	if retry, ok := errors.AsType[*retryError](err); ok {
		return &retryError{"its machine's node of cluster " + cluster + ": " + retry.why}
	}
	trouble, ok := errors.AsType[*TroubleError](err)
	if !ok {
		return err
	}
	out := &TroubleError{
		Why:       "cluster " + cluster + ": " + trouble.Why,
		Hint:      trouble.Hint,
		requested: trouble.requested,
	}
	for _, shared := range r.Plan.SharedHosts {
		if shared.Cluster == cluster && shared.OtherNode == trouble.Node {
			out.Node = shared.Node
		}
	}
	return out
}

func lostLockText(cluster string) string { return "the lock of cluster " + cluster + " was taken away" }

// rollWithNeighbours rolls all nodes of the plan, and meanwhile keeps a roll running in each of the
// neighbour clusters in names. Those rolls end in the same way as the main roll: done, paused or
// aborted.
func (r *Runner) rollWithNeighbours(ctx context.Context, names []string) error {
	if len(names) == 0 {
		return r.canaryWatch.around(ctx, r.rollAll)
	}

	// The runs are nested: each neighbour's run encloses the next, and the innermost call rolls the nodes. So every
	// lock and every canary is in place before the first step.
	name := names[0]
	neighbour := r.Neighbours[name]
	neighbour.main = r
	var mainErr error
	_, err := neighbour.run(ctx, func(locked context.Context) error {
		stopWatchingLock := context.AfterFunc(locked, func() { r.requestStop(api.RollAskPause, lostLockText(name)) })
		defer stopWatchingLock()
		return neighbour.canaryWatch.around(locked, func(context.Context) error {
			if unknown := neighbour.acceptKnownRestarts(locked); unknown != nil {
				return neighbour.giveUp(locked, unknown)
			}
			mainErr = r.rollWithNeighbours(ctx, names[1:])
			return neighbour.followMainRoll(locked, name, mainErr)
		})
	})

	if mainErr != nil && !errors.Is(mainErr, ErrAborted) {
		return mainErr
	}
	// If the end of the neighbour's roll was not recorded, its lock is still held. Pause the main
	// roll, so that a resume can release that lock.
	if untold, ok := errors.AsType[*UntoldError](err); ok {
		err = &TroubleError{Why: untold.Error()}
	}
	return r.neighbourError(name, err)
}

// followMainRoll ends a neighbour's roll in the same way as the main roll has ended, and returns
// the neighbour's result.
func (r *Runner) followMainRoll(ctx context.Context, name string, mainErr error) error {
	switch {
	case mainErr == nil:
		if err := r.watchFinished(ctx, 0); err != nil {
			return err
		}
		return r.lookAtWholeCluster(ctx)
	case errors.Is(mainErr, ErrTaken): // The new operator takes this roll over too.
		return mainErr
	case errors.Is(mainErr, ErrAborted):
		r.mu.Lock()
		r.mu.stopRequest = api.RollAskAbort
		r.mu.Unlock()
		return r.giveUp(ctx, errStopRequested)
	}
	pause := &TroubleError{Why: fmt.Sprintf("roll %d of cluster %s has paused: %v", r.main.Roll.ID, r.main.Plan.Cluster, mainErr)}
	if trouble, ok := errors.AsType[*TroubleError](mainErr); ok {
		pause.requested = trouble.requested
		for _, c := range r.main.neighbourCompanionsOf(trouble.Node) {
			if c.Cluster == name {
				pause.Node = c.OtherNode
			}
		}
	}
	return r.giveUp(ctx, pause)
}

// blockedByNeighbours asks the neighbour clusters whether the machine of the given node may be
// rebooted. It returns the first check that blocks, or nil. It runs together with the node's own
// checks, so that all clusters allow the reboot at the same moment.
func (r *Runner) blockedByNeighbours(ctx context.Context, id string) []checks.Check {
	for _, c := range r.neighbourCompanionsOf(id) {
		for _, check := range c.blockingChecks(ctx) {
			// Skip the check "refused". The count of refused requests never falls, so waiting for
			// it would be useless. When the companion runs its own checks, that check pauses the
			// roll at once.
			if check.Name != checks.Refused {
				check.Name = c.Cluster + "/" + check.Name
				return []checks.Check{check}
			}
		}
	}
	return nil
}

func (c *companion) blockingChecks(ctx context.Context) []checks.Check {
	view, err := c.runner.System.View(ctx)
	if err != nil {
		return []checks.Check{{
			Name:   checks.View,
			Level:  checks.Block,
			Detail: err.Error(),
			Hint:   "see `tidal status --cluster " + c.Cluster + "`",
		}}
	}
	return c.runner.blockedNow(ctx, view, c.runner.question(c.batch()), c.OtherNode)
}

func (c *companion) check(ctx context.Context) (err error) {
	c.node, err = c.runner.checkNode(ctx, c.OtherNode, c.batch())
	return err
}

func (c *companion) recheck(ctx context.Context) (err error) {
	c.node, err = c.runner.recheck(ctx, c.node, c.batch())
	return err
}

func (c *companion) recordStop(ctx context.Context) error {
	return c.runner.record(ctx, c.OtherNode, StateStop, nodeData{Before: c.node.Incarnation}, "")
}

func (c *companion) awaitRecovery(ctx context.Context) error {
	e := c.runner.records.entryOf(c.OtherNode)
	if e.state == StateDone {
		return nil
	}
	return c.runner.awaitRecovery(ctx, c.OtherNode, e.data)
}

// wrapReboot returns a function that prepares the companion for the reboot, by running its
// AroundReboot and renewing its claim, and then calls reboot.
func (c *companion) wrapReboot(ctx context.Context, reboot func() error) func() error {
	return func() error {
		reached := false
		err := c.runner.aroundReboot(ctx, c.node, func() error {
			if err := RenewClaim(ctx, c.runner.System, c.node, c.runner.Hold()); err != nil {
				return err
			}
			reached = true
			return reboot()
		})
		canBeRetried := api.CodeOf(err) == api.CodeClaimed || api.CodeOf(err) == api.CodeNotReady
		if reached || canBeRetried {
			return err
		}
		return &api.Error{Code: api.CodeCheckFailed, Message: fmt.Sprintf("cluster %s: %v", c.Cluster, err)}
	}
}

func (r *Runner) aroundReboot(ctx context.Context, n clusterview.Node, reboot func() error) error {
	if r.AroundReboot == nil {
		return reboot()
	}
	return r.AroundReboot(ctx, n, r.Hold(), reboot)
}
