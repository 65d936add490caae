package roll

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"tidal/node/api"
	"tidal/node/kit/clip"
	"tidal/node/rules/trial"
	"tidal/roll/plans"
	"tidal/roll/reports"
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
	switch s {
	case StatePeersAcked:
		return "no traffic"
	case StateLevel:
		return "caught up"
	case StateOwnersBack:
		return "settling"
	case StateSettled:
		return "last checks"
	default:
		return string(s)
	}
}

// stopped reports whether the state is StateStop or later.
func (s State) stopped() bool {
	return slices.Index(States(), s) >= slices.Index(States(), StateStop)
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

// nodeRecords knows how far the roll has got with each node. It is this run's copy of what the journal says, and is
// safe for concurrent use.
type nodeRecords struct {
	plan    *plans.Plan
	sources incarnationSources
	// ofEarlierRuns is the journal's content at the start of this run.
	ofEarlierRuns []api.RollNode
	// earlierComparisons and earlierCanary are parts of those records.
	earlierComparisons map[string]comparisonRecord
	earlierCanary      canaryRecord

	mu struct {
		sync.Mutex
		entries map[string]journalEntry
	}
}

// loadNodeRecords reads what earlier runs of a roll have recorded.
func loadNodeRecords(plan *plans.Plan, ofEarlierRuns []api.RollNode) (*nodeRecords, error) {
	records := &nodeRecords{plan: plan, ofEarlierRuns: ofEarlierRuns, earlierComparisons: map[string]comparisonRecord{}}
	records.mu.entries = map[string]journalEntry{}

	for _, node := range ofEarlierRuns {
		var stored storedNodeData
		if len(node.Data) > 0 {
			if err := json.Unmarshal(node.Data, &stored); err != nil {
				return nil, fmt.Errorf("read the journal of node %s: %w", node.Node, err)
			}
		}

		records.set(node.Node, journalEntry{state: State(node.State), note: node.Note, data: stored.nodeData})
		records.earlierComparisons[node.Node] = stored.Comparison
		if stored.Canary.Serial > records.earlierCanary.Serial {
			records.earlierCanary = stored.Canary
		}
	}
	return records, nil
}

func (n *nodeRecords) entryOf(id string) journalEntry {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.mu.entries[id]
}

// set replaces the entry of a node in memory. Runner.record also writes it to the journal.
func (n *nodeRecords) set(id string, entry journalEntry) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.mu.entries[id] = entry
}

// lookUp is like entryOf, but also reports whether the roll has begun the node.
func (n *nodeRecords) lookUp(id string) (_ journalEntry, isBegun bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	entry, isBegun := n.mu.entries[id]
	return entry, isBegun
}

// drainedEarlier reports whether an earlier run of the roll began to drain a node.
func (n *nodeRecords) drainedEarlier(id string) bool {
	isClaim := func(step api.RollStep) bool { return State(step.State) == StateClaim }
	return slices.ContainsFunc(n.ofEarlierRuns, func(node api.RollNode) bool {
		return node.Node == id && slices.ContainsFunc(node.Steps, isClaim)
	})
}

// remaining returns the nodes that are left to roll.
func (n *nodeRecords) remaining() []string {
	n.mu.Lock()
	defer n.mu.Unlock()
	var out []string
	for _, id := range n.plan.Rolled() {
		if n.mu.entries[id].state != StateDone {
			out = append(out, id)
		}
	}
	return out
}

// inProgress returns the nodes of rest that an earlier run has begun, and that must be finished
// first. These are the nodes that it has stopped. If there are none, they are the nodes for which
// it has begun a drain that may not end by itself.
func (n *nodeRecords) inProgress(rest []string, hasNeighbours bool) []string {
	n.mu.Lock()
	defer n.mu.Unlock()
	hasCompanions := hasNeighbours || n.plan.HasSharedMachines()
	var stopped, drained []string
	for _, id := range rest {
		switch state := n.mu.entries[id].state; {
		case state.stopped():
			stopped = append(stopped, id)
		case state != "" && state != StateCheck && !traitsOf(n.plan).claimsExpire:
			drained = append(drained, id)
		case hasCompanions && n.drainedEarlier(id): // Another node on its machine may still be drained.
			drained = append(drained, id)
		}
	}
	if len(stopped) > 0 {
		return stopped
	}
	return drained
}

// stoppedNodes returns the nodes that the roll has restarted, or is restarting.
func (n *nodeRecords) stoppedNodes() []string {
	var ids []string
	for _, id := range n.plan.Rolled() {
		if e := n.entryOf(id); e.state.stopped() && !e.wasSkipped() {
			ids = append(ids, id)
		}
	}
	return ids
}

// finishedNode is a node that the roll has restarted and found healthy.
type finishedNode struct {
	id   string
	data nodeData
}

// finished returns the nodes that are done, in the order of the plan. It leaves out those that were
// neither drained nor restarted.
func (n *nodeRecords) finished() []finishedNode {
	n.mu.Lock()
	defer n.mu.Unlock()
	var nodes []finishedNode
	for _, id := range n.plan.Rolled() {
		if e := n.mu.entries[id]; e.state == StateDone && e.data.After != "" {
			nodes = append(nodes, finishedNode{id, e.data})
		}
	}
	return nodes
}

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

	// The copy in memory changes only now, so that it never shows a step that the journal lacks.
	r.records.set(node, e)
	r.emit(Event{Event: "state", Node: node, State: s, Note: text})
	return nil
}

// recordAttempts limits the attempts to record a state. Together they may take the plan's stall
// time, but at most a minute.
const recordAttempts = 4

// isLockLost reports whether a journal error means that this runner has lost the roll: its epoch
// is stale, or the roll has ended or left the history.
func isLockLost(err error) bool {
	return slices.Contains([]api.Code{api.CodeStaleEpoch, api.CodeConflict, api.CodeRollNotFound}, api.CodeOf(err))
}

// A wait is first recorded in the journal after publishAfter, and then at intervals of publishEvery.
const (
	publishAfter = time.Second // shorter waits are not recorded
	publishEvery = 2 * time.Second
)

// journalWriter writes the records of nodes to the journal, together with the progress of the roll.
type journalWriter struct {
	journal Journal
	plan    *plans.Plan
	hold    Hold
	records *nodeRecords
	counter *reports.Counter
	earlier *reports.EarlierRuns
	// requestStop is Runner.requestStop.
	requestStop func(what, why string)

	comparison  *comparison
	canaryWatch *canaryWatch
	handovers   *handovers
}

// storedNodeData is all that the journal has about a node, besides its state.
type storedNodeData struct {
	nodeData

	Comparison comparisonRecord `json:"comparison,omitzero"`
	Handover   HandoverRecord   `json:"handover,omitzero"`
	// Canary concerns the whole roll. It is stored here because a run that is killed leaves no report.
	Canary   canaryRecord      `json:"canary,omitzero"`
	Progress *api.RollProgress `json:"progress,omitempty"`
}

// changeFor builds the journal's record of a node. For a tidal cluster, the record includes the
// roll's request counts so far, and what the roll is waiting for. A generic cluster counts no
// requests, so its records have neither.
func (j *journalWriter) changeFor(node string, e journalEntry, waiting string) (api.RollChange, error) {
	record := storedNodeData{nodeData: e.data, Comparison: j.comparison.stateOf(node).record, Canary: j.canaryWatch.nextRecord()}
	record.Handover = j.handovers.recordOf(node)
	if traitsOf(j.plan).countsRequests {
		sum := j.counter.Report(j.hold.Roll)
		j.earlier.AddTo(sum)
		record.Progress = &api.RollProgress{
			At:        time.Now().UTC(),
			Waiting:   clip.Fit(waiting, api.MaxRollText),
			Requests:  sum.Requests,
			Refused:   sum.Refused,
			P99Before: sum.P99Before,
			P99During: sum.P99During,
		}
	}
	data, err := json.Marshal(record)
	if err != nil {
		return api.RollChange{}, fmt.Errorf("write the journal: %w", err)
	}
	return api.RollChange{Epoch: j.hold.Epoch, Node: node, State: string(e.state), Note: e.note, Data: data}, nil
}

// publish writes the status of the wait w to the journal, if the time p.publishAt has come. It does
// not change the node's state. The status is only for people who watch the roll, so if the write
// fails, the wait goes on and publishes nothing more.
func (j *journalWriter) publish(ctx context.Context, w waitOptions, p *stallDetector) {
	isDue := !p.publishAt.IsZero() && !time.Now().Before(p.publishAt)
	if !isDue || !traitsOf(j.plan).countsRequests {
		return
	}
	p.publishAt = time.Time{}
	e, begun := j.records.lookUp(w.node)
	if !begun {
		return
	}
	c, err := j.changeFor(w.node, e, w.what+": "+p.status)
	if err != nil {
		return
	}
	if err = j.writeOnce(ctx, c); err == nil {
		p.publishAt = time.Now().Add(publishEvery)
	}
}

// refresh writes the present state of a node again, with what the comparison and the canary have learnt since.
func (j *journalWriter) refresh(ctx context.Context, node string) error {
	change, err := j.changeFor(node, j.records.entryOf(node), "")
	if err != nil {
		return err
	}
	return j.writeOnce(ctx, change)
}

// refreshAnyNode is refresh for the sake of the canary. It does nothing if the roll has begun no node.
func (j *journalWriter) refreshAnyNode(ctx context.Context) error {
	for _, node := range j.plan.Rolled() {
		if _, isBegun := j.records.lookUp(node); isBegun {
			return j.refresh(ctx, node)
		}
	}
	return nil
}

// writeOnce makes one attempt to write c to the journal. Its timeout is short, so that if the
// request has reached a frozen node, there is time to try another.
func (j *journalWriter) writeOnce(ctx context.Context, c api.RollChange) error {
	ctx, cancel := context.WithTimeout(ctx, min(j.plan.Options.Stall, time.Minute)/recordAttempts)
	defer cancel()
	written, err := j.journal.ChangeRoll(ctx, api.RollNote, j.hold.Roll, c)

	// The next renewal would bring a request to pause too, but by then the next node may have stopped.
	if err == nil && written.Ask != "" {
		j.requestStop(written.Ask, "")
	}
	return err
}
