package roll

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"tidal/node/kit/sleep"
	"tidal/roll/canary"
	"tidal/roll/checkname"
)

// canaryInterval is the interval at which the runner wakes up while it waits for the canary, before
// the first node and after the last.
const canaryInterval = 50 * time.Millisecond

// These are the times for which the last attempts of a run may go on. Afterwards they count as failed. An operator who
// has asked for a pause should not wait long.
const (
	lastAttemptsPatience      = 10 * time.Second
	lastAttemptsPausePatience = 2 * time.Second
)

// canaryWatch runs the canary beside a roll, and judges its results.
type canaryWatch struct {
	canary  *canary.Canary // It is nil if the roll has none.
	plan    *Plan
	records *nodeRecords
	// earlierReport is the report of the roll's earlier runs, or nil.
	earlierReport *Report

	emit      func(Event)
	checkStop func(ctx context.Context) error
	giveUp    func(ctx context.Context, err error) error
	// saveRecord writes the result of nextRecord to the journal.
	saveRecord func(ctx context.Context) error

	mu struct {
		sync.Mutex
		record canaryRecord
		// hasBegun is set once the canary has taken over the record of the earlier runs.
		hasBegun bool
	}
}

// failedAttempts returns the number of attempts that have failed since the work on the nodes began. The canary
// and its route both feel an outage of the cluster, so the larger of their counts is taken, and not the sum.
func (w *canaryWatch) failedAttempts() uint64 {
	if w.canary == nil {
		return 0
	}

	var most uint64
	for _, each := range w.canary.WithRoute() {
		most = max(most, each.Failed())
	}
	return most
}

// blockingChecks returns a check that blocks the stop of node n while the canary is failing. The limit
// of refusals allows for a short outage, but clients that still fail show that the cluster has not
// recovered from the last step, whatever the probes say. A node that is down may be restarted all the
// same, because that can only help. So may any node if the operator has accepted an outage.
func (w *canaryWatch) blockingChecks(n *Node) []Check {
	if w.canary == nil || !n.Live() {
		return nil
	}
	isRoutineStop := w.plan.plannedNode(n.ID).Ready
	isOutageAccepted := w.plan.Options.AllowUnavailable && (w.canary.HasSucceeded() || !isRoutineStop)
	failure := w.presentFailure()
	if failure == "" || isOutageAccepted {
		return nil
	}
	return []Check{{
		Name:   checkname.Refused,
		Level:  Block,
		Detail: failure,
		Hint:   "find out why the cluster does not serve its clients",
	}}
}

// presentFailure describes why the canary or the applications' route fails now. It returns "" if both work.
func (w *canaryWatch) presentFailure() string {
	for _, each := range w.canary.WithRoute() {
		if failure := each.DescribeFailure(); failure != "" {
			return failure
		}
	}
	return ""
}

// around calls work while the roll's canary, if it has one, runs in the background. Afterwards it
// checks that the cluster still has the canary's writes.
func (w *canaryWatch) around(ctx context.Context, work func(context.Context) error) error {
	if w.canary == nil {
		return work(ctx)
	}
	w.begin()
	workErr := w.runCanaryBeside(ctx, func() error { return w.workBesideCanary(ctx, work) })
	return w.checkWritesSurvived(ctx, workErr)
}

// runCanaryBeside makes attempts while work runs, and afterwards lets the last of them end.
func (w *canaryWatch) runCanaryBeside(ctx context.Context, work func() error) error {
	attempts, cancelAttempts := context.WithCancelCause(ctx)
	defer cancelAttempts(nil)
	stop := make(chan struct{})

	var running sync.WaitGroup
	for _, each := range w.canary.WithRoute() {
		each.Enter(canary.BeforeRoll)
		running.Go(func() { each.Run(attempts, stop) })
	}

	err := work()
	close(stop)

	patience := lastAttemptsPatience
	if err != nil {
		patience = lastAttemptsPausePatience
	}
	timer := time.AfterFunc(patience, func() { cancelAttempts(canary.ErrAttemptHangs) })
	defer timer.Stop()
	running.Wait()

	for _, each := range w.canary.WithRoute() {
		if err == nil && ctx.Err() == nil && each.PresentFailure() == canary.ErrAttemptHangs.Error() {
			return stillFailingError(each.DescribeFailure())
		}
	}
	return err
}

func stillFailingError(failure string) error {
	return &TroubleError{
		Why:  "all nodes have had their turn, but " + failure,
		Hint: "find out why the cluster does not serve its clients, and `tidal roll resume` looks again; or end the roll with `tidal roll abort`",
	}
}

// beginsWithRepair reports whether the run's first step can only help a cluster that fails: it starts a node that did
// not serve in the plan, or waits for the node in hand. The checks decide whether that can erase anything.
func (w *canaryWatch) beginsWithRepair() bool {
	// The part of another cluster's roll takes no step of its own.
	if w.plan.PartOf != nil {
		return false
	}

	remaining := w.records.remaining()
	hasNodeInHand := slices.ContainsFunc(remaining, func(id string) bool { return w.records.entryOf(id).state.stopped() })
	return hasNodeInHand || (len(remaining) > 0 && !w.plan.plannedNode(remaining[0]).Ready)
}

// workBesideCanary calls work once the canary has succeeded, because otherwise its later failures would say nothing about
// the roll. Only a repair begins without that.
func (w *canaryWatch) workBesideCanary(ctx context.Context, work func(context.Context) error) error {
	c := w.canary
	canaryBegan := time.Now()
	awaitsFirstAttempt := func() bool {
		return c.Report().Before.Attempts == 0 && time.Since(canaryBegan) < w.plan.Options.Stall
	}
	for time.Since(canaryBegan) < c.Around || awaitsFirstAttempt() {
		if err := w.checkStop(ctx); err != nil {
			return w.giveUp(ctx, err)
		}
		if !sleep.For(ctx, canaryInterval) {
			return context.Cause(ctx)
		}
	}

	switch before := c.Report().Before; {
	case c.HasSucceeded():
		c.Enter(canary.DuringRoll)
	case w.beginsWithRepair():
		w.emit(Event{Event: "note", Note: "the canary fails already, so its failures count only from its first success"})
		c.EnterWithFirstSuccess()
	default:
		how := "none of its attempts ended"
		if len(before.Failures) > 0 {
			how = before.Failures[0].How
		}
		return &TroubleError{
			Why:  fmt.Sprintf("the canary succeeded in none of %d attempts before anything was done: %s", before.Attempts, how),
			Hint: "fix the canary or the cluster, then `tidal roll resume`",
		}
	}

	// A route that fails at the start of a resumed roll may do so because of that roll, so only a repair excuses it.
	if c.Route != nil && !c.Route.HasSucceeded() && w.beginsWithRepair() {
		c.Route.EnterWithFirstSuccess()
	} else if c.Route != nil {
		c.Route.Enter(canary.DuringRoll)
	}

	err := work(ctx)
	for _, each := range c.WithRoute() {
		if each.HasSucceeded() {
			each.Enter(canary.AfterRoll)
		}
	}
	if err != nil {
		return err
	}
	return w.watchAfterLastNode(ctx)
}

// watchAfterLastNode lets the canary run for its time after the roll, and then until it succeeds.
func (w *canaryWatch) watchAfterLastNode(ctx context.Context) error {
	c := w.canary
	for began := time.Now(); ; {
		failure := w.presentFailure()
		if failure == "" && time.Since(began) >= c.Around {
			return nil
		}

		isAskedToStop := w.checkStop(ctx) != nil && ctx.Err() == nil
		if failure != "" && (isAskedToStop || time.Since(began) >= max(c.Around, w.plan.Options.Stall)) {
			return stillFailingError(failure)
		}

		// All nodes are done, so a request to stop ends the roll instead of pausing it.
		if isAskedToStop {
			w.emit(Event{Event: "note", Note: fmt.Sprintf("the canary ran for %s after the last node instead of %s: asked to stop",
				time.Since(began).Round(canaryInterval), c.Around)})
			return nil
		}
		if !sleep.For(ctx, canaryInterval) {
			return context.Cause(ctx)
		}
	}
}

// addTo adds the cluster's kind and the canary's results to a report. If nodes of that kind
// count no requests, it marks their figures as unknown.
func (w *canaryWatch) addTo(report *Report) {
	report.Kind = w.plan.Kind
	if !w.plan.traits().countsRequests {
		for i := range report.Nodes {
			report.Nodes[i].Unknown = "everything: nodes of kind " + report.Kind + " count nothing"
		}
	}
	if w.canary == nil {
		return
	}
	report.Canary = w.canary.Report()
	report.Refused += w.canary.Failed()
	if w.canary.Route != nil {
		report.Route = w.canary.Route.Report()
	}
}
