package roll

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"tidal/node/kit/clip"
	"tidal/node/kit/sleep"
	"tidal/roll/canary"
	"tidal/roll/checks"
	"tidal/roll/clusterview"
	"tidal/roll/plans"
	"tidal/roll/profile/systems"
	"tidal/roll/reports"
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
	plan    *plans.Plan
	records *nodeRecords
	// earlierReport is the report of the roll's earlier runs, or nil.
	earlierReport *reports.Report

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
func (w *canaryWatch) blockingChecks(n *clusterview.Node) []checks.Check {
	if w.canary == nil || !n.Live() {
		return nil
	}
	isRoutineStop := w.plan.PlannedNode(n.ID).Ready
	isOutageAccepted := w.plan.Options.AllowUnavailable && (w.canary.HasSucceeded() || !isRoutineStop)
	failure := w.presentFailure()
	if failure == "" || isOutageAccepted {
		return nil
	}
	return []checks.Check{{
		Name:   checks.Refused,
		Level:  checks.Block,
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

	// Attempts in flight get time to end. Those that outlast it count as failed, so that a cluster that hangs is
	// noticed.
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
	return hasNodeInHand || (len(remaining) > 0 && !w.plan.PlannedNode(remaining[0]).Ready)
}

// workBesideCanary calls work once the canary has succeeded, because otherwise its later failures would say nothing about
// the roll. Only a repair begins without that.
func (w *canaryWatch) workBesideCanary(ctx context.Context, work func(context.Context) error) error {
	c := w.canary
	canaryBegan := time.Now()
	awaitsFirstAttempt := func() bool {
		return c.Report().Before.Attempts == 0 && time.Since(canaryBegan) < w.plan.Options.Stall
	}

	// The canary first runs alone, which gives the report its figures from before the roll.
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
func (w *canaryWatch) addTo(report *reports.Report) {
	report.Kind = w.plan.Kind
	if !traitsOf(w.plan).countsRequests {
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

const (
	// lostWritesPatience is the time for which a finished roll tries to look for the canary's writes. A
	// new primary may need some seconds until it can answer that question.
	lostWritesPatience = 30 * time.Second
)

// canaryRecord is the journal's record of the search for lost writes.
type canaryRecord struct {
	// Serial rises with each record, so that a resumed roll finds the newest one among the nodes.
	Serial uint64 `json:"serial"`
	// Saved is the result of Canary.Save.
	Saved json.RawMessage `json:"saved,omitempty"`
	// Forgotten is the reason why some writes of earlier runs can never be searched for.
	Forgotten string `json:"forgotten,omitempty"`
	// HasPaused is set if a run has paused only because its search failed, and IsAccepted once the operator has
	// accepted that.
	HasPaused  bool `json:"has_paused,omitempty"`
	IsAccepted bool `json:"is_accepted,omitempty"`
}

// adoptEarlierRuns takes over the newest record of the earlier runs. It must be called before any other method.
func (w *canaryWatch) adoptEarlierRuns(acceptsFailedSearch bool) {
	record := w.records.earlierCanary
	record.IsAccepted = record.IsAccepted || (acceptsFailedSearch && record.HasPaused)
	record.HasPaused = false

	hasUnsearchedWrites := strings.Contains(w.earlierCanaryReport().Unknown, canary.SearchFailedNote)
	if hasUnsearchedWrites && record.Saved == nil {
		record.Forgotten = "the search of an earlier run has failed, and that run has not saved what it wrote"
	}
	w.mu.record = record
}

// earlierCanaryReport returns the canary's results in the earlier runs, which may be empty.
func (w *canaryWatch) earlierCanaryReport() *canary.Report {
	if w.earlierReport == nil || w.earlierReport.Canary == nil {
		return &canary.Report{}
	}
	return w.earlierReport.Canary
}

// begin tells the canary what the earlier runs have written, and which nodes to avoid.
func (w *canaryWatch) begin() {
	if w.canary.Begin == nil {
		return
	}

	var away []string
	for _, planned := range w.plan.Nodes {
		if !planned.Ready {
			away = append(away, planned.Node)
		}
	}

	w.mu.Lock()
	defer w.mu.Unlock()
	if err := w.canary.Begin(w.mu.record.Saved, away); err != nil {
		w.mu.record.Forgotten = clip.Fit("what an earlier run has saved does not fit this canary: "+err.Error(), canary.TextBytes)
	}
	w.mu.hasBegun = true
}

// nextRecord returns the record for the next write to the journal. It is zero if no search was ever promised.
func (w *canaryWatch) nextRecord() canaryRecord {
	w.mu.Lock()
	defer w.mu.Unlock()

	if w.mu.hasBegun {
		w.mu.record.Saved = w.canary.Save()
	}
	if w.canary != nil && w.canary.LostWrites != nil {
		w.mu.record.Serial++
	}
	return w.mu.record
}

// checkNoWriteIsLostYet keeps a roll from stopping another node once a write is known to be lost, because that node
// may have its last copy. A node in hand may be down, and is still brought back. A search that fails proves no loss, and
// the end of the run repeats it.
func (w *canaryWatch) checkNoWriteIsLostYet(ctx context.Context, nextNode string) error {
	canSearch := w.canary != nil && w.canary.LostWrites != nil
	hasStoppedNodes := len(w.records.stoppedNodes()) > 0
	isInHand := w.records.entryOf(nextNode).state.stopped()
	if !canSearch || !hasStoppedNodes || isInHand || w.isLossAccepted() {
		return nil
	}

	lost := w.earlierCanaryReport().LostWrites
	if lost == 0 {
		lost, _ = w.canary.LostWrites(ctx)
	}
	if lost == 0 {
		return nil
	}
	return lossError(lost, nil)
}

// isLossAccepted reports whether the canary's writes may lie in what the operator has agreed to erase. The report still
// counts them. What a roll of Patroni can erase, such as an unlogged table or a slot, never holds the canary's rows.
func (w *canaryWatch) isLossAccepted() bool {
	return len(plans.WithoutDisposable(w.plan.Losses)) > 0 && w.plan.Profile != systems.Patroni
}

// checkWritesSurvived asks the canary whether the cluster still has every write that it has acknowledged.
// It returns workErr, which is the result of the run so far, unless the answer changes that result.
//
// A loss fails every later run of the roll too, so that no resume ends with "done".
func (w *canaryWatch) checkWritesSurvived(ctx context.Context, workErr error) error {
	runIsOver := ctx.Err() != nil || errors.Is(workErr, ErrTaken)
	if w.canary.LostWrites == nil || runIsOver {
		return workErr
	}

	// A roll that pauses looks only once, because its cluster may be down.
	patience := min(lostWritesPatience, w.plan.Options.Stall)
	if workErr != nil {
		patience = 0
	}
	lost, searchErr := w.searchAllRuns(ctx, patience)

	w.mu.Lock()
	w.mu.record.HasPaused = searchErr != nil && workErr == nil && !w.mu.record.IsAccepted
	pausesForSearch := w.mu.record.HasPaused
	w.mu.Unlock()

	// If this write fails, the next run goes by the record of the last step, and still searches for most writes.
	if workErr != nil || pausesForSearch {
		_ = w.saveRecord(ctx)
	}

	switch {
	case lost > 0 && !w.isLossAccepted() && !errors.Is(workErr, ErrAborted):
		return lossError(lost, workErr)
	case pausesForSearch:
		return &TroubleError{
			Why: "it is unknown whether the cluster still has the writes that it has acknowledged to the canary: " + searchErr.Error(),
			Hint: "`tidal roll resume` searches again. If that cannot succeed, check the cluster's data yourself, " +
				"and end the roll with `tidal roll resume --accept-loss`",
		}
	}
	return workErr
}

// searchAllRuns returns the writes that were lost in all runs of the roll. It fails if that is unknown for any write.
func (w *canaryWatch) searchAllRuns(ctx context.Context, patience time.Duration) (uint64, error) {
	w.mu.Lock()
	forgotten := w.mu.record.Forgotten
	coversEarlierRuns := w.mu.hasBegun && w.records.earlierCanary.Saved != nil && forgotten == ""
	w.mu.Unlock()

	earlier := w.earlierCanaryReport()
	var countedEarlier uint64
	if coversEarlierRuns {
		countedEarlier = earlier.LostWrites
		earlier.Unknown, _, _ = strings.Cut(earlier.Unknown, canary.SearchFailedNote)
		earlier.Unknown = strings.TrimSuffix(earlier.Unknown, "; ")
	}

	lostSince, err := w.canary.CountLostWrites(ctx, patience, countedEarlier)
	if err == nil && forgotten != "" {
		err = errors.New(forgotten)
	}
	return earlier.LostWrites + lostSince, err
}

func lossError(lost uint64, workErr error) error {
	trouble := &TroubleError{
		Why:  fmt.Sprintf("the cluster has lost %d of the writes that it had acknowledged to the canary, so clients have probably lost writes too", lost),
		Hint: "the former leader or its archived log may still have them; `tidal roll abort` ends the roll",

		isAboutLostWrites: true,
	}

	other, isTrouble := errors.AsType[*TroubleError](workErr)
	repeatsItself := isTrouble && other.isAboutLostWrites
	if workErr != nil && !repeatsItself {
		trouble.Why += "; also: " + workErr.Error()
	}
	return trouble
}
