package roll

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"tidal/node/api"
	"tidal/node/kit/plural"
	"tidal/roll/checks"
	"tidal/roll/clusterview"
	"tidal/roll/plans"
	"tidal/roll/remote"
	"tidal/roll/reports"
)

// Times and limits of a run.
const (
	pollInterval   = 150 * time.Millisecond // the pause between two views
	settleInterval = time.Second            // the longest pause between two views while a node settles
	renewInterval  = 2 * time.Second        // how often the lock and the claims are renewed
	statusInterval = 5 * time.Second        // how often a wait reports its status
	// ownersStall ends the wait for a node's tables to return, if none has returned for this long.
	ownersStall = 2 * time.Second
	// maxAttempts limits the attempts to drain and stop a node. Its handover and a package may each cost one.
	maxAttempts = 4
	// maxCheckAge is the maximum age of the results of the checks when a node is stopped. Older checks
	// are repeated first.
	maxCheckAge = 5 * time.Second
	// maxFlaps is the number of times that a node may lose its readiness while it settles.
	maxFlaps = 3
)

// Runner executes a roll. It takes each node of the plan through the states from StateCheck to
// StateDone: it waits until the checks allow the node to stop, drains it, has the Driver restart
// it, and waits until it has caught up and stays ready.
//
// The runner records each step in the Journal before it takes the step, so another process can
// resume the roll. For example, if the operator's machine dies after StateStop was recorded, the
// next runner looks at the node's incarnation to learn whether the restart has happened. Each
// takeover raises the roll's epoch. The journal refuses writes with an older epoch, so the previous
// runner ends with ErrTaken. On any other problem the runner pauses the roll, and begins no further
// node.
//
// Set the exported fields, and call Run once. Nodes that stop together are rolled in separate
// goroutines, so the Driver and all callbacks except Say may be called concurrently.
type Runner struct {
	Procedure
	Hooks
	Operator

	System  System
	Journal Journal
	Plan    *plans.Plan
	// Roll is the roll that the caller has started or taken over. Its epoch belongs to this runner.
	Roll api.Roll
	By   string        // the operator
	Look time.Duration // the polling interval, or 0 for the default
	// Neighbours holds a runner for each cluster in Plan.SharedHosts, keyed by the cluster's name.
	// The caller must have started or taken over a roll for each of them, and Run runs those rolls
	// too. A plan with shared hosts must stop one node at a time.
	Neighbours map[string]*Runner
	// Watched holds all clusters that share the hosts, by their names, even if the roll stops none of their
	// nodes. The roll pauses if one of them loses its leader.
	Watched map[string]System
	// Change is applied to each node, if it is set. The roll then restarts only the nodes that
	// cannot apply it while they run.
	Change Change
	// AcceptLoss accepts what an earlier run has paused for, because a node lacked it after its return. That holds for
	// all nodes of the roll. It also accepts that the search for the canary's writes has failed.
	AcceptLoss bool

	capabilities Capabilities // those of the cluster

	// Each of these parts has one job in a run. assemble creates them.
	records        *nodeRecords
	writer         *journalWriter
	claims         *drainClaims
	hook           *undoableHook
	condition      *restartCondition
	patcher        *patcher
	leadership     *leadership
	handovers      *handovers
	comparison     *comparison
	canaryWatch    *canaryWatch
	neighbourWatch *neighbourWatch

	main        *Runner         // The runner that has this one among its Neighbours, or nil.
	finalReport *reports.Report // the report of this run, once it has ended
	counter     *reports.Counter
	earlier     reports.EarlierRuns
	emitting    sync.Mutex // held while Say is called
	mu          struct {
		sync.Mutex
		stopRequest string // a request to pause or abort, or empty
		announced   string // the last request that was announced in an event
		stopReason  string // the reason for stopRequest, or empty if an operator has made the request
		// lastPassedView is the time of the newest view that passed the checks.
		lastPassedView time.Time
		// commandErrors holds the error of each node whose restart command has failed.
		commandErrors map[string]*remote.CommandError
		// closedTables names the tables that were closed to clients in the last view.
		closedTables []string
	}
}

// Run rolls the plan's remaining nodes, and returns a report that includes earlier runs. It returns
// a *TroubleError if the roll has paused, ErrAborted if it was aborted, and ErrTaken if another
// operator holds it now. If ctx ends, Run returns the cause, and the roll stays open for a
// takeover. An *api.Error means that the roll is done, but a node has not installed its new binary.
func (r *Runner) Run(ctx context.Context) (*reports.Report, error) {
	for _, shared := range r.Plan.SharedHosts {
		if r.Neighbours[shared.Cluster] == nil {
			return nil, fmt.Errorf("the plan shares hosts with cluster %s, which has no runner", shared.Cluster)
		}
	}
	neighbours := slices.Sorted(maps.Keys(r.Neighbours))
	return r.run(ctx, func(locked context.Context) error { return r.rollWithNeighbours(locked, neighbours) })
}

// run calls work, and meanwhile renews the roll's lock and reads the nodes' request counts.
// Afterwards it records the result in the journal.
func (r *Runner) run(ctx context.Context, work func(context.Context) error) (*reports.Report, error) {
	if err := r.assemble(); err != nil {
		return nil, err
	}

	// The first reading of the request counts is the baseline, so it precedes every step.
	r.counter.Begin(ctx)

	// The renewal loop cancels this context once another operator has taken the roll, and so ends the work.
	run, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	var g errgroup.Group
	g.Go(func() error { r.renewLoop(run, cancel); return nil })
	g.Go(func() error { r.counter.Run(run); return nil })

	// An earlier run may have ended during a handover, before the operator's hook after it had succeeded.
	err := r.handovers.finishEarlierHandovers(run)
	if err == nil {
		err = work(run)
	}
	err = r.blameTrial(run, err)

	// A takeover replaces any other error, because this runner may no longer pause the roll.
	if errors.Is(context.Cause(run), ErrTaken) {
		err = ErrTaken
	}
	cancel(nil)
	_ = g.Wait() // the functions return no errors

	report, err := r.finish(ctx, err)
	r.finalReport = report
	if err != nil {
		return report, err
	}

	// This wait comes last, because the nodes install their new binary only once the journal shows the roll's end.
	return report, r.awaitInstalled(ctx)
}

// rollAll rolls the remaining nodes. If it has to stop early, it undrains the nodes that it has
// drained.
func (r *Runner) rollAll(ctx context.Context) error {
	if r.Plan.Options.Switchover != nil {
		if err := r.switchOver(ctx); err != nil {
			return r.giveUp(ctx, err)
		}
		return nil
	}

	r.neighbourWatch.rememberLeaders(ctx)

	// Restarts during a pause are accepted first, or the checks before the next stop would take them for crashes.
	if err := r.acceptKnownRestarts(ctx); err != nil {
		return r.giveUp(ctx, err)
	}

	if err := r.rollBatches(ctx); err != nil {
		return r.giveUp(ctx, err)
	}
	if err := r.neighbourWatch.checkAllStillLead(ctx, true); err != nil {
		return r.giveUp(ctx, err)
	}

	// Watch the nodes once more. The metadata leader is rolled last, so a new release may only now
	// have begun to lead the metadata.
	if err := r.watchFinished(ctx, r.Plan.Options.TrialAfterSettling()); err != nil {
		return r.giveUp(ctx, err)
	}
	if err := r.lookAtWholeCluster(ctx); err != nil {
		return r.giveUp(ctx, err)
	}

	r.reportLateRequest()
	return nil
}

// rollBatches rolls batch after batch. With a trial period, one node goes ahead alone and is
// watched, so that a release that soon crashes never takes two nodes down.
func (r *Runner) rollBatches(ctx context.Context) error {
	options := &r.Plan.Options
	done := 0

	// If earlier runs have stopped a second node, the first one has passed its trial already.
	trialPassed := options.Trial == 0 || len(r.records.stoppedNodes()) > 1

	for rest := r.records.remaining(); len(rest) > 0; rest = r.records.remaining() {
		if err := r.checkStop(ctx); err != nil {
			return err
		}

		// A batch is cut short so that --pause-after pauses at exactly its number of nodes.
		batchLimit := max(options.MaxUnavailable, 1)
		if options.PauseAfter > 0 {
			batchLimit = min(batchLimit, options.PauseAfter-done)
		}
		if batchLimit <= 0 {
			return &TroubleError{
				Why:       fmt.Sprintf("--pause-after: %s done, %d left", plural.Count(done, "node"), len(rest)),
				Hint:      "continue with `tidal roll resume`",
				requested: true,
			}
		}

		if !trialPassed && len(r.records.finished()) > 0 {
			if err := r.watchFinished(ctx, options.TrialAfterSettling()); err != nil {
				return err
			}
			trialPassed = true
		}
		if !trialPassed {
			batchLimit = 1
		}

		if err := r.canaryWatch.checkNoWriteIsLostYet(ctx, rest[0]); err != nil {
			return err
		}
		batch, err := r.nextBatch(ctx, rest, batchLimit)
		if err != nil {
			return err
		}

		// Each machine gets one goroutine. Its first node takes the other nodes on it along as companions.
		var g errgroup.Group
		for _, id := range batch {
			if r.Plan.IsFirstOnMachine(id) {
				g.Go(func() error { return r.workOnNode(ctx, id, batch) })
			}
		}
		if err := g.Wait(); err != nil {
			return err
		}

		if err := r.neighbourWatch.checkAfterBatch(ctx, batch); err != nil {
			return err
		}

		// A node that the roll has neither drained nor restarted does not count for --pause-after.
		notSkipped := slices.DeleteFunc(batch, func(id string) bool { return r.records.entryOf(id).wasSkipped() })
		done += len(notSkipped)
	}
	return nil
}

// nextBatch chooses the nodes of rest that are rolled next. If an earlier run has left nodes in
// progress, it returns those. Otherwise it forms a new batch, whose size is limited by the
// parameter most.
func (r *Runner) nextBatch(ctx context.Context, rest []string, most int) ([]string, error) {
	begun := r.records.inProgress(rest, len(r.Neighbours) > 0)
	if len(begun) > 0 && r.Plan.HasSharedMachines() {
		return r.Plan.NodesOnMachineOf(begun[0]), nil
	}
	if len(begun) > 0 {
		return begun, nil
	}

	// The order and the batch come from a fresh view, because the leader may have moved since the plan was made.
	var batch []string
	err := r.await(ctx, waitOptions{
		what:          "a view of the cluster",
		interruptible: true,
		judgesStop:    true,
	}, func(v *clusterview.View) (bool, string, error) {
		batch = r.Plan.Batch(v, rest, most, r.question)
		return true, "", nil
	})
	return batch, err
}

// question returns the input of the checks for stopping some nodes, with the run's current count of
// refusals.
func (r *Runner) question(nodes []string) checks.Question {
	q := r.Plan.Question(nodes)
	q.Expected = r.Plan.Expected()
	q.Refused = r.counter.Refused() + r.canaryWatch.failedAttempts()
	r.mu.Lock()
	q.After = r.mu.lastPassedView
	r.mu.Unlock()
	return q
}

// Hold identifies this run in its requests to the nodes.
func (r *Runner) Hold() Hold { return Hold{Roll: r.Roll.ID, Epoch: r.Roll.Epoch, By: r.By} }

func (r *Runner) emit(e Event) {
	if r.main != nil {
		e.Node = strings.TrimSuffix(r.Plan.Cluster+"/"+e.Node, "/")
		r.main.emit(e)
		return
	}
	e.Roll = r.Roll.ID
	e.Time = time.Now().UTC()
	r.emitting.Lock()
	defer r.emitting.Unlock()
	r.Say(e)
}

// renewLoop renews the lock and the claims until ctx ends, and cancels the run after a takeover.
func (r *Runner) renewLoop(ctx context.Context, taken context.CancelCauseFunc) {
	t := time.NewTicker(renewInterval)
	defer t.Stop()
	for {
		call, cancel := context.WithTimeout(ctx, 2*renewInterval)
		now, err := r.Journal.ChangeRoll(call, api.RollRenew, r.Roll.ID, api.RollChange{Epoch: r.Roll.Epoch})
		cancel()

		// The answer also brings any request of `tidal roll pause` or `abort`. Other failures wait for the next
		// renewal.
		switch {
		case isLockLost(err):
			taken(ErrTaken)
			return
		case err == nil && now.Ask != "":
			r.requestStop(now.Ask, "")
		}

		r.claims.renew(ctx)
		select {
		case <-t.C:
		case <-ctx.Done():
			return
		}
	}
}

// These are the types of Runner.await and Runner.record. A part of the run gets those two methods instead of the whole Runner.
type (
	awaitFunc  func(ctx context.Context, w waitOptions, f func(v *clusterview.View) (done bool, status string, err error)) error
	recordFunc func(ctx context.Context, node string, s State, d nodeData, text string) error
)

// assemble creates the parts of a run from the Runner's exported fields, and gives them what earlier runs of the
// roll have recorded. It contacts no node.
func (r *Runner) assemble() error {
	records, err := loadNodeRecords(r.Plan, r.Roll.Nodes)
	if err != nil {
		return err
	}
	r.capabilities = r.System.Capabilities()
	records.sources = incarnationSources{sourceOf: r.capabilities.IncarnationSource, plan: r.Plan}
	r.records = records
	r.earlier = reports.EarlierOf(&r.Roll)
	r.mu.commandErrors = map[string]*remote.CommandError{}

	warn := func(node, warning string) { r.emit(Event{Event: "note", Node: node, Note: "warning: " + warning}) }
	r.counter = reports.NewCounter(r.Plan.Expected(), r.System.Requests, warn)

	r.writer = &journalWriter{
		journal: r.Journal,
		plan:    r.Plan,
		hold:    r.Hold(),
		records: records,
		counter: r.counter,
		earlier: &r.earlier,

		requestStop: r.requestStop,
	}

	r.claims = &drainClaims{
		cluster: r.System,
		plan:    r.Plan,
		hold:    r.Hold(),
		records: records,
		emit:    r.emit,
		await:   r.await,
	}
	r.claims.adoptEarlierClaims()

	r.hook = &undoableHook{
		before:  r.Before,
		undo:    r.Undo,
		change:  r.Change,
		plan:    r.Plan,
		records: records,
		record:  r.record,
		emit:    r.emit,
	}
	r.hook.adoptEarlierHooks()

	r.handovers = &handovers{
		before:  r.BeforeHandover,
		after:   r.AfterHandover,
		cluster: r.System,
		canary:  r.Canary,
		records: records,
		save:    r.writer.refresh,
		emit:    r.emit,
	}
	r.handovers.adoptEarlierRuns()
	r.writer.handovers = r.handovers
	if r.capabilities.WatchHandovers != nil {
		r.capabilities.WatchHandovers(r.handovers)
	}

	r.patcher = &patcher{
		driver:    patchingDriver(r.Driver),
		service:   r.Service,
		plan:      r.Plan,
		since:     earliestPatchTime(r.Roll.Began),
		emit:      r.emit,
		checkStop: r.checkStop,
	}

	r.canaryWatch = &canaryWatch{
		canary:        r.Canary,
		plan:          r.Plan,
		records:       records,
		earlierReport: r.earlier.Report,
		saveRecord:    r.writer.refreshAnyNode,
		emit:          r.emit,
		checkStop:     r.checkStop,
		giveUp:        r.giveUp,
	}

	r.comparison = &comparison{cluster: r.System, driver: r.Driver, plan: r.Plan, records: records, emit: r.emit, await: r.await}
	r.writer.comparison = r.comparison
	r.writer.canaryWatch = r.canaryWatch

	acceptsLoss := r.AcceptLoss || (r.main != nil && r.main.AcceptLoss)
	r.comparison.adoptEarlierRuns(acceptsLoss)
	r.canaryWatch.adoptEarlierRuns(acceptsLoss)

	r.condition = &restartCondition{plan: r.Plan, runForNode: r.capabilities.RunForNode, outdated: r.Outdated, emit: r.emit}
	r.leadership = &leadership{cluster: r.System, plan: r.Plan, hold: r.Hold(), takeOver: r.capabilities.TakeOver, emit: r.emit}
	r.neighbourWatch = &neighbourWatch{watched: r.Watched, rolled: r.Neighbours, plan: r.Plan, records: records, emit: r.emit}
	return nil
}
