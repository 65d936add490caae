package roll

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"tidal/node/kit/sleep"
	"tidal/roll/canary"
	"tidal/roll/clusterview"
	"tidal/roll/internal/system"
	"tidal/roll/plans"
	"tidal/roll/reports"
)

// handovers takes the roll's part in the handovers of another system. It runs the operator's hooks, and keeps in the
// journal what has begun, so that another process can finish it. It implements system.HandoverWatcher.
type handovers struct {
	// before and after are the Runner's hooks around a handover. Each may be nil.
	before func(ctx context.Context, node, successor string) error
	after  func(ctx context.Context, node, successor string, isDone bool) error

	cluster System
	canary  *canary.Canary // It is nil if the roll has none.
	records *nodeRecords
	// save writes the result of recordOf to the journal.
	save func(ctx context.Context, node string) error
	emit func(Event)

	mu struct {
		sync.Mutex
		// witnesses has the canaries that have worked before a handover, and so must work after it.
		witnesses   []*canary.Canary
		byNode      map[string]HandoverRecord
		longestHold *reports.Hold
	}
}

// adoptEarlierRuns notes the hooks that earlier runs have left due. It must be called before any other method.
func (h *handovers) adoptEarlierRuns() {
	h.mu.byNode = map[string]HandoverRecord{}
	for _, node := range h.records.ofEarlierRuns {
		if earlier := HandoverOf(node.Data); earlier.AwaitsHook {
			h.mu.byNode[node.Node] = HandoverRecord{From: earlier.From, Successor: earlier.Successor, AwaitsHook: true}
		}
	}
}

// finishEarlierHandovers runs the hook after each handover for which an earlier run has left it due. The hook is not told
// that the handover is done, because that is unknown.
func (h *handovers) finishEarlierHandovers(ctx context.Context) error {
	for _, node := range h.records.ofEarlierRuns {
		earlier := h.recordOf(node.Node)
		if !earlier.AwaitsHook {
			continue
		}
		if err := h.AfterHandover(ctx, cmp.Or(earlier.From, node.Node), earlier.Successor, false); err != nil {
			return &TroubleError{Why: err.Error()}
		}
	}
	return nil
}

func (h *handovers) recordOf(node string) HandoverRecord {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.mu.byNode[node]
}

// record replaces the record of a node. The journal gets it only if the roll has begun that node.
func (h *handovers) record(ctx context.Context, node string, changed HandoverRecord) error {
	if changed == h.recordOf(node) {
		return nil
	}
	h.mu.Lock()
	h.mu.byNode[node] = changed
	h.mu.Unlock()

	if _, isBegun := h.records.lookUp(node); !isBegun {
		return nil
	}
	if err := h.save(ctx, node); err != nil {
		return &system.GivenUpError{Reason: fmt.Sprintf("the journal could not record the handover of node %s: %v", node, err)}
	}
	return nil
}

// BeforeHandover implements system.HandoverWatcher.
func (h *handovers) BeforeHandover(ctx context.Context, node, successor string) error {
	h.noteWitnesses()

	// The journal learns first that the hook after is due, so that another process runs it if this one dies.
	if h.after != nil {
		keeper := h.keeperOf(node, successor)
		due := HandoverRecord{Successor: successor, AwaitsHook: true, HoldsPoolers: h.recordOf(keeper).HoldsPoolers}
		if keeper != node {
			due.From = node
		}
		if err := h.record(ctx, keeper, due); err != nil {
			return err
		}
	}

	if h.before == nil {
		return nil
	}

	if err := h.before(ctx, node, successor); err != nil {
		return &system.GivenUpError{Reason: fmt.Sprintf("the hook before the handover of node %s: %v", node, err)}
	}
	return nil
}

// AfterHandover implements system.HandoverWatcher.
func (h *handovers) AfterHandover(ctx context.Context, node, successor string, isDone bool) error {
	if h.after == nil {
		return nil
	}

	// The hook has a limit of its own, and must also follow a handover that has run out of time.
	ctx = context.WithoutCancel(ctx)
	if err := h.after(ctx, node, successor, isDone); err != nil {
		return &system.GivenUpError{Reason: fmt.Sprintf("the hook after the handover of node %s: %v", node, err)}
	}

	keeper := h.keeperOf(node, successor)
	return h.record(ctx, keeper, HandoverRecord{HoldsPoolers: h.recordOf(keeper).HoldsPoolers})
}

// keeperOf returns the node whose record has a handover. The journal has no record of a node that the roll has not begun,
// such as a successor that must give the leadership back.
func (h *handovers) keeperOf(node, successor string) string {
	_, isBegun := h.records.lookUp(node)
	_, isSuccessorBegun := h.records.lookUp(successor)
	if !isBegun && isSuccessorBegun {
		return successor
	}
	return node
}

// noteWitnesses leaves out a canary that fails already, as it may in a repair or an accepted outage.
func (h *handovers) noteWitnesses() {
	if h.canary == nil {
		return
	}

	h.mu.Lock()
	defer h.mu.Unlock()
	for _, each := range h.canary.WithRoute() {
		if each.HasSucceeded() && each.PresentFailure() == "" && !slices.Contains(h.mu.witnesses, each) {
			h.mu.witnesses = append(h.mu.witnesses, each)
		}
	}
}

// AwaitService implements system.HandoverWatcher.
func (h *handovers) AwaitService(ctx context.Context, node string, since time.Time, limit time.Duration) error {
	h.mu.Lock()
	witnesses := slices.Clone(h.mu.witnesses)
	h.mu.Unlock()

	// A canary that is rare or slow must get its turn.
	var slowestTurn time.Duration
	for _, each := range witnesses {
		slowestTurn = max(slowestTurn, each.TimeForOneAttempt())
	}
	deadline := since.Add(max(limit, min(limit, slowestTurn)+slowestTurn))

	for {
		// The nodes are asked only once the clients are served, so that this wait adds no load to a promotion.
		isLate := !time.Now().Before(deadline)
		failure := checkServedSince(witnesses, since)
		if node != "" && (failure == nil || isLate) {
			failure = cmp.Or(h.checkLeads(ctx, node), failure)
		}

		if failure == nil {
			h.forgetWitnesses()
			return nil
		}
		if isLate || !sleep.For(ctx, pollInterval) {
			return failure
		}
	}
}

func (h *handovers) forgetWitnesses() {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.mu.witnesses = nil
}

func checkServedSince(witnesses []*canary.Canary, since time.Time) error {
	for _, each := range witnesses {
		if !each.WorksSince(since) {
			return errors.New(cmp.Or(each.DescribeFailure(), "no attempt of the canary has ended"))
		}
	}
	return nil
}

func (h *handovers) checkLeads(ctx context.Context, node string) error {
	v, err := h.cluster.View(ctx)
	if err != nil {
		return err
	}
	return checkLeadsIn(v, node)
}

// checkLeadsIn fails unless a view shows a node as a leader that is ready.
func checkLeadsIn(v *clusterview.View, id string) error {
	switch n, isMember := v.Node(id); {
	case !isMember:
		return errors.New("it is no member")
	case !n.Ready():
		return errors.New(n.Why())
	case n.Role != clusterview.RoleLeader:
		return errors.New("it does not lead")
	}
	return nil
}

// RecordHold implements system.HandoverWatcher.
func (h *handovers) RecordHold(ctx context.Context, node string, isHolding bool) error {
	changed := h.recordOf(node)
	changed.HoldsPoolers = isHolding
	return h.record(ctx, node, changed)
}

// ReportHold implements system.HandoverWatcher.
func (h *handovers) ReportHold(hold *reports.Hold) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.mu.longestHold = reports.LongerHold(h.mu.longestHold, hold)
}

// addTo adds the longest hold of this run to a report.
func (h *handovers) addTo(report *reports.Report) {
	h.mu.Lock()
	defer h.mu.Unlock()
	report.LongestHold = h.mu.longestHold
}

// Say implements system.HandoverWatcher.
func (h *handovers) Say(node, text string) { h.emit(Event{Event: "note", Node: node, Note: text}) }

// leadership follows the leaders of another system through a roll: it says where a handover has moved one, and
// moves it back after the reboot of a shared machine.
type leadership struct {
	cluster System
	plan    *plans.Plan
	hold    Hold
	// takeOver is Capabilities.TakeOver. It may be nil.
	takeOver func(ctx context.Context, node string, h Hold) error
	emit     func(Event)
}

// announceNewLeader tells the operator which node has taken over from the former leader.
func (l *leadership) announceNewLeader(ctx context.Context, former clusterview.Node) {
	var leaders []string
	if v, err := l.cluster.View(ctx); err == nil {
		for i := range v.Nodes {
			if n := &v.Nodes[i]; n.Role == clusterview.RoleLeader && n.Group == former.Group {
				leaders = append(leaders, n.ID)
			}
		}
	}

	note := "it has handed over its leadership"
	switch {
	case slices.Contains(leaders, former.ID):
		note = "it still leads, until its process stops"
	case len(leaders) == 1:
		note += " to " + leaders[0]
	}
	l.emit(Event{Event: "note", Node: former.ID, Note: note})
}

// giveBack lets a node on a shared machine lead again, if it did so when the roll was planned.
// Otherwise the reboots would gather the leaders on the first machine, whose crash could then take a
// majority of them. A failure only gets a note, because the cluster serves either way.
func (l *leadership) giveBack(ctx context.Context, id string) {
	ledBefore := slices.ContainsFunc(l.plan.Nodes, func(n plans.Planned) bool { return n.Node == id && n.Role == clusterview.RoleLeader })
	if !ledBefore || !l.plan.HasSharedMachines() || l.takeOver == nil {
		return
	}

	note := "it leads again"
	if err := l.takeOver(ctx, id, l.hold); err != nil {
		note = "it does not lead again, so check how the leaders are spread over the machines: " + err.Error()
	}
	l.emit(Event{Event: "note", Node: id, Note: note})
}

// HandoverRecord describes a handover that has begun and not ended. The journal has it in the data of the node that steps down.
type HandoverRecord struct {
	// From is the node that steps down, if the record is in the data of its successor instead.
	From string `json:"from,omitempty"`
	// Successor is empty if the system chooses several, as NATS does for its streams.
	Successor string `json:"successor,omitempty"`
	// AwaitsHook is set from the start of the handover until the hook after it has succeeded.
	AwaitsHook bool `json:"awaits_hook,omitempty"`
	// HoldsPoolers is set while the poolers may be holding their clients.
	HoldsPoolers bool `json:"holds_poolers,omitempty"`
}

// HandoverOf returns the record in the data of a node, or an empty one.
func HandoverOf(data []byte) HandoverRecord {
	var stored struct {
		Handover HandoverRecord `json:"handover"`
	}
	_ = json.Unmarshal(data, &stored) // A roll that is resumed reports data that it cannot read.
	return stored.Handover
}
