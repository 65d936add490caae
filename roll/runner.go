package roll

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"tidal/node/api"
	"tidal/node/kit/clip"
	"tidal/node/kit/plural"
	"tidal/node/rules/trial"
	"tidal/roll/remote"
)

// State is a node's step in a roll. Each step is recorded before it is taken, and can be repeated.
type State string

// These are the states, in the order in which a node passes through them.
const (
	StateCheck      State = "check"       // the safety checks run
	StateClaim      State = "claim"       // its drain is claimed
	StateDrain      State = "drain"       // the node hands over its tables
	StateHandedOver State = "handed-over" // it owns nothing
	StatePeersAcked State = "peers-acked" // no peer routes requests to it
	StateStop       State = "stop"        // the driver restarts it
	StateStarted    State = "started"     // its peers see a new incarnation
	StateJoined     State = "joined"      // the incarnation has a lease and answers
	StateLevel      State = "level"       // its replicas have caught up
	StateOwnersBack State = "owners-back" // its tables have returned
	StateSettled    State = "settled"     // it stayed ready for the settle time
	StateDone       State = "done"
)

// States returns all states in order.
func States() []State {
	return []State{
		StateCheck, StateClaim, StateDrain, StateHandedOver, StatePeersAcked, StateStop,
		StateStarted, StateJoined, StateLevel, StateOwnersBack, StateSettled, StateDone,
	}
}

// Label names the state for a person who follows a roll. The journal records some states only when their step is over,
// so their labels name the step that follows. For example, the roll still compares a node that has settled.
func (s State) Label() string {
	if s == StateOwnersBack {
		return "settling"
	}
	if s == StateSettled {
		return "last checks"
	}
	return string(s)
}

// stopped reports whether the state is StateStop or later.
func (s State) stopped() bool {
	return slices.Index(States(), s) >= slices.Index(States(), StateStop)
}

// Times and limits of a run.
const (
	QueryConcurrency = 10                     // the nodes that are asked at once
	NodeTimeout      = 3 * time.Second        // the limit of one query
	pollInterval     = 150 * time.Millisecond // the pause between two views
	settleInterval   = time.Second            // the longest pause between two views while a node settles
	renewInterval    = 2 * time.Second        // how often the lock and the claims are renewed
	statusInterval   = 5 * time.Second        // how often a wait reports its status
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
	Plan    *Plan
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

	main        *Runner // The runner that has this one among its Neighbours, or nil.
	finalReport *Report // the report of this run, once it has ended
	counter     requestCounter
	earlier     earlierRuns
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

// journalEntry is the journal's record of a node.
type journalEntry struct {
	state State
	note  string
	data  nodeData
}

// nodeData is stored with each state of a node.
type nodeData struct {
	Before string `json:"before"`          // incarnation before the restart
	After  string `json:"after,omitempty"` // incarnation after the restart
	// Trial asks the node to run the new binary on trial. The node reads it from the journal when
	// it is told to restart.
	Trial trial.Terms `json:"trial,omitzero"`
	// LeftRunning is set if the node needed no restart, for example because the roll's condition
	// did not hold.
	LeftRunning bool `json:"left_running,omitempty"`
	// AwaitsUndo is set from the start of the hook Before until the hook After or Undo has succeeded.
	AwaitsUndo bool      `json:"awaits_undo,omitempty"`
	Patch      patchData `json:"patch,omitzero"`
	// Source says how Before and After were read. It is nil without a recipe.
	Source *incarnationSource `json:"source,omitempty"`
	// RestartIsUnproven is set in StateStop if the probe may have changed, so that no incarnation can prove the restart.
	RestartIsUnproven bool `json:"restart_is_unproven,omitempty"`
	// CommandFailure is set if the node has restarted although its command has failed. RepeatsCommand is set once the roll
	// has paused for that.
	CommandFailure string `json:"command_failure,omitempty"`
	RepeatsCommand bool   `json:"repeats_command,omitempty"`
}

// TroubleError is the reason that a roll paused.
type TroubleError struct {
	Node string // empty if no particular node is the cause
	Why  string
	Hint string // advice for the operator

	requested bool // the operator wanted this pause
	byCrash   bool // a crash of the node could explain the problem
	// isAboutLostWrites is set if the cluster has lost writes of the canary.
	isAboutLostWrites bool
}

// Error implements error.
func (e *TroubleError) Error() string { return e.Why }

// UntoldError is a failure to record a roll's end in the journal.
type UntoldError struct {
	Err  error
	Hint string // advice for the operator
}

// Error implements error.
func (e *UntoldError) Error() string {
	return fmt.Sprintf("the journal could not be updated, and still shows the roll as running: %v", e.Err)
}

// Unwrap returns the journal's error.
func (e *UntoldError) Unwrap() error { return e.Err }

var (
	// ErrAborted is returned when a roll was aborted on request, and has given up its drains.
	ErrAborted = errors.New("the roll was aborted, and no node is kept from owning tables")
	// ErrTaken is returned to a runner whose roll was taken over or unlocked.
	ErrTaken = errors.New("another operator holds the roll now")
	// errStopRequested ends the work on a node that was not stopped yet, after a request to pause
	// or abort.
	errStopRequested = errors.New("asked to stop")
)

// Run rolls the plan's remaining nodes, and returns a report that includes earlier runs. It returns
// a *TroubleError if the roll has paused, ErrAborted if it was aborted, and ErrTaken if another
// operator holds it now. If ctx ends, Run returns the cause, and the roll stays open for a
// takeover. An *api.Error means that the roll is done, but a node has not installed its new binary.
func (r *Runner) Run(ctx context.Context) (*Report, error) {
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
func (r *Runner) run(ctx context.Context, work func(context.Context) error) (*Report, error) {
	if err := r.assemble(); err != nil {
		return nil, err
	}
	r.counter.begin(ctx)

	run, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	var g errgroup.Group
	g.Go(func() error { r.renewLoop(run, cancel); return nil })
	g.Go(func() error { r.counter.run(run); return nil })

	err := r.handovers.finishEarlierHandovers(run)
	if err == nil {
		err = work(run)
	}
	err = r.blameTrial(run, err)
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
	return report, r.awaitInstalled(ctx)
}

// finish builds the report and records the end of the run in the journal.
func (r *Runner) finish(ctx context.Context, err error) (*Report, error) {
	if ctx.Err() != nil {
		return nil, context.Cause(ctx)
	}

	// Build the report of this run, together with that of the earlier runs.
	r.counter.sample(ctx)
	report := r.counter.report(r.Roll.ID, r.Plan)
	report.Epoch = r.Roll.Epoch
	if r.Change == nil {
		report.NotRestarted = r.records.leftRunning()
	}
	report.Outcomes = r.records.outcomes()
	if err == nil {
		report.Outdated = r.condition.stillOutdated(ctx)
	}
	r.comparison.addTo(report)
	r.addNeighbours(report)
	report.limitPackages()
	r.canaryWatch.addTo(report)
	r.earlier.addTo(report)
	report.noteUnmeasured()
	report.noteLongRestarts()
	report.noteCaveats(&r.Plan.Options)

	if errors.Is(err, ErrTaken) {
		report.Status = "taken"
		return report, err
	}

	// Decide whether the roll is done, aborted or paused.
	end := api.RollChange{Epoch: r.Roll.Epoch, Status: api.RollDone}
	var trouble *TroubleError
	switch {
	case err == nil:
		if c := r.Plan.traits().checkRefused(r.question(nil)); c.Level == Block {
			trouble = &TroubleError{Why: c.Detail, Hint: c.Hint}
			err = trouble
		}
	case errors.Is(err, ErrAborted):
		end.Status = api.RollAborted
		end.Why = "asked for"
	case !errors.As(err, &trouble):
		trouble = &TroubleError{Why: err.Error()}
	}
	if trouble != nil {
		end.Status = api.RollPaused
		end.Why = trouble.Why
		r.explainPause(trouble, report)
		report.Hint = clip.Fit(trouble.Hint, api.MaxRollText)
		err = trouble
	}

	report.GoesBack = end.Status == api.RollDone && r.Plan.Options.goesBack()
	report.Status = string(end.Status)
	report.Why = end.Why
	data, encodeErr := json.Marshal(report)
	if encodeErr != nil {
		return report, errors.Join(err, fmt.Errorf("write the report: %w", encodeErr))
	}
	end.Data = data
	end.Why = clip.Fit(end.Why, api.MaxRollText)

	// Record the end in the journal, which also releases the lock.
	if _, endErr := r.Journal.ChangeRoll(ctx, api.RollEnd, r.Roll.ID, end); isLockLost(endErr) {
		err = ErrTaken // the new operator deals with the original error
	} else if endErr != nil {
		untold := &UntoldError{Err: endErr, Hint: untoldHint(end.Status)}
		if trouble != nil {
			trouble.Hint = untold.Hint
		}
		err = errors.Join(err, untold)
	}
	return report, err
}

// explainPause completes trouble.Hint for a roll that pauses. It also notes in report whether a
// failure caused the pause, and at which node.
func (r *Runner) explainPause(trouble *TroubleError, report *Report) {
	if trouble.Hint == "" {
		trouble.Hint = "fix the cause, then continue with `tidal roll resume`, or end the roll with `tidal roll abort`"
	}
	stopped := r.records.stoppedNodes()
	report.Failed = !trouble.requested
	report.PausedForLostWrites = trouble.isAboutLostWrites
	if slices.Contains(stopped, trouble.Node) {
		report.FailedNode = trouble.Node
	}

	if closed := r.closedTablesThatExplain(trouble, report); len(closed) > 0 {
		trouble.Hint = "the refusals are probably those of " + FirstItems("table ", closed, ", ") + ", which an unfinished restore has closed: " +
			closedTablesHint + "; then `tidal roll resume`"
		return
	}

	isOrdinaryRoll := r.main == nil && r.Change == nil
	failedOrUpgrades := report.Failed || r.Plan.Options.Binary != ""
	// Going back brings no write back.
	mayWantBack := isOrdinaryRoll && len(stopped) > 0 && failedOrUpgrades && !trouble.isAboutLostWrites
	if mayWantBack || r.Plan.Options.goesBack() {
		trouble.Hint += ". " + r.rollbackHint(report)
	}
}

// closedTablesThatExplain returns the closed tables, if the roll has paused for refusals of the kind
// that such tables cause. The nodes cannot count those apart, but the release is then hardly to blame.
func (r *Runner) closedTablesThatExplain(trouble *TroubleError, report *Report) []string {
	refusals := r.Plan.traits().checkRefused(r.question(nil))
	pausedForRefusals := refusals.Level == Block && trouble.Hint == refusals.Hint
	if !pausedForRefusals || report.ByReason[api.CodeNotReady] != report.Refused {
		return nil
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.mu.closedTables
}

// isLockLost reports whether a journal error means that this runner has lost the roll: its epoch
// is stale, or the roll has ended or left the history.
func isLockLost(err error) bool {
	return slices.Contains([]api.Code{api.CodeStaleEpoch, api.CodeConflict, api.CodeRollNotFound}, api.CodeOf(err))
}

// untoldHint returns the hint for an UntoldError. s is the status that could not be recorded in the
// journal.
func untoldHint(s api.RollStatus) string {
	var next string
	switch s {
	case api.RollPaused:
		next = "`tidal roll resume`, from where all nodes can be reached"
	case api.RollDone:
		next = "`tidal roll resume`, which records that the roll is done"
	case api.RollAborted:
		next = "`tidal roll abort`"
	case api.RollRunning: // A run never ends with this status.
	}
	return fmt.Sprintf("its lock is free within %s: then %s", api.RollSilence, next)
}

// rollAll rolls the remaining nodes. If it has to stop early, it undrains the nodes that it has
// drained.
func (r *Runner) rollAll(ctx context.Context) error {
	r.neighbourWatch.rememberLeaders(ctx)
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
	if err := r.watchFinished(ctx, r.Plan.Options.trialAfterSettling()); err != nil {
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
	trialPassed := options.Trial == 0 || len(r.records.stoppedNodes()) > 1

	for rest := r.records.remaining(); len(rest) > 0; rest = r.records.remaining() {
		if err := r.checkStop(ctx); err != nil {
			return err
		}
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
			if err := r.watchFinished(ctx, options.trialAfterSettling()); err != nil {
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
		notSkipped := slices.DeleteFunc(batch, func(id string) bool { return r.records.entryOf(id).wasSkipped() })
		done += len(notSkipped)
	}
	return nil
}

// reportLateRequest tells the operator if a request to pause or abort came too late, because the
// last node was already being restarted.
func (r *Runner) reportLateRequest() {
	r.mu.Lock()
	ask := r.mu.stopRequest
	r.mu.Unlock()
	if ask != "" {
		r.emit(Event{Event: "note", Note: "asked to " + ask + " when no node was left to roll: all are done"})
	}
}

// giveUp undrains the nodes whose claims the roll holds and undoes their hooks, after err has ended the
// run. It returns err, except that it turns errStopRequested into the error for a pause or an abort.
func (r *Runner) giveUp(ctx context.Context, err error) error {
	if ctx.Err() != nil {
		return err
	}
	undrainFailure := "" // the last failure to release a claim
	for _, id := range r.claims.claimedNodes() {
		r.claims.stopRenewing(id)
		if undrainErr := r.claims.undrainUnstopped(ctx, id); undrainErr != nil {
			note := fmt.Sprintf(r.Plan.traits().undrainFailed, undrainErr)
			undrainFailure = "node " + id + ": " + note
			r.emit(Event{Event: "note", Node: id, Note: note})
		}
	}

	r.mu.Lock()
	isAborted := errors.Is(err, errStopRequested) && r.mu.stopRequest == api.RollAskAbort
	r.mu.Unlock()
	undoFailure := ""
	if !errors.Is(err, ErrTaken) { // The new operator may be working on those nodes.
		undoFailure = r.hook.undoAll(ctx, isAborted)
	}

	if !errors.Is(err, errStopRequested) {
		return err
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	switch {
	case isAborted && undoFailure != "":
		return &TroubleError{Why: "asked to abort, but " + undoFailure, Hint: "mend the cause, then run `tidal roll abort` again"}
	case r.mu.stopRequest == api.RollAskAbort && undrainFailure != "" && !r.Plan.traits().claimsExpire:
		return &TroubleError{Why: "asked to abort, but a node is still drained: " + undrainFailure, Hint: "fix the undrain command, then run `tidal roll abort` again"}
	case r.mu.stopRequest == api.RollAskAbort:
		return ErrAborted
	}
	return &TroubleError{
		Why:       cmp.Or(r.mu.stopReason, "asked to pause"),
		Hint:      "continue with `tidal roll resume`, or end the roll with `tidal roll abort`",
		requested: true,
	}
}

// nextBatch chooses the nodes of rest that are rolled next. If an earlier run has left nodes in
// progress, it returns those. Otherwise it forms a new batch, whose size is limited by the
// parameter most.
func (r *Runner) nextBatch(ctx context.Context, rest []string, most int) ([]string, error) {
	begun := r.records.inProgress(rest, len(r.Neighbours) > 0)
	if len(begun) > 0 && r.Plan.hasSharedMachines() {
		return r.Plan.nodesOnMachineOf(begun[0]), nil
	}
	if len(begun) > 0 {
		return begun, nil
	}
	var batch []string
	err := r.await(ctx, waitOptions{
		what:          "a view of the cluster",
		interruptible: true,
		judgesStop:    true,
	}, func(v *View) (bool, string, error) {
		batch = r.Plan.batch(v, rest, most, r.question)
		return true, "", nil
	})
	return batch, err
}

// question returns the input of Checks for stopping some nodes, with the run's current count of
// refusals.
func (r *Runner) question(nodes []string) Question {
	q := r.Plan.question(nodes)
	q.Expected = r.Plan.Expected()
	q.Refused = r.counter.refused() + r.canaryWatch.failedAttempts()
	r.mu.Lock()
	q.After = r.mu.lastPassedView
	r.mu.Unlock()
	return q
}

func (r *Runner) identity() Hold { return Hold{Roll: r.Roll.ID, Epoch: r.Roll.Epoch, By: r.By} }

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

// recordAttempts limits the attempts to record a state. Together they may take the plan's stall
// time, but at most a minute.
const recordAttempts = 4

// record records a node's state in the journal, and then emits an event. A step is taken only
// after this succeeds.
func (r *Runner) record(ctx context.Context, node string, s State, d nodeData, text string) error {
	d.AwaitsUndo = r.hook.awaitsUndo(node)
	d.Source = r.records.sources.current(node)
	e := journalEntry{state: s, note: text, data: d}
	c, err := r.writer.changeFor(node, e, "")
	if err != nil {
		return err
	}

	for range recordAttempts {
		err = r.writer.writeOnce(ctx, c)
		// Only an unknown outcome is retried. That is safe because the write is idempotent.
		outcomeIsUnknown := api.CodeOf(err) == api.CodeOutcomeUnknown || errors.Is(err, context.DeadlineExceeded)
		if !outcomeIsUnknown {
			break
		}
	}

	switch {
	case isLockLost(err):
		return ErrTaken
	case err != nil:
		return &TroubleError{
			Node:    node,
			Why:     fmt.Sprintf("the journal could not record the state %s of node %s: %v", s, node, err),
			byCrash: true,
		}
	}

	r.records.set(node, e)
	r.emit(Event{Event: "state", Node: node, State: s, Note: text})
	return nil
}

// renewLoop renews the lock and the claims until ctx ends, and cancels the run after a takeover.
func (r *Runner) renewLoop(ctx context.Context, taken context.CancelCauseFunc) {
	t := time.NewTicker(renewInterval)
	defer t.Stop()
	for {
		call, cancel := context.WithTimeout(ctx, 2*renewInterval)
		now, err := r.Journal.ChangeRoll(call, api.RollRenew, r.Roll.ID, api.RollChange{Epoch: r.Roll.Epoch})
		cancel()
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
