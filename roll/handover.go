package roll

import (
	"context"
	"fmt"
	"sync"

	"tidal/roll/handover"
	"tidal/roll/internal/system"
)

// handovers takes the roll's part in the handovers of another system. It runs the operator's hooks, and keeps in the
// journal what has begun, so that another process can finish it. It implements system.HandoverWatcher.
type handovers struct {
	// before and after are the Runner's hooks around a handover. Each may be nil.
	before func(ctx context.Context, node, successor string) error
	after  func(ctx context.Context, node, successor string, isDone bool) error

	records *nodeRecords
	// save writes the result of recordOf to the journal.
	save func(ctx context.Context, node string) error
	emit func(Event)

	mu struct {
		sync.Mutex
		byNode map[string]handover.Record
	}
}

// adoptEarlierRuns notes the hooks that earlier runs have left due. It must be called before any other method.
func (h *handovers) adoptEarlierRuns() {
	h.mu.byNode = map[string]handover.Record{}
	for _, node := range h.records.ofEarlierRuns {
		if earlier := handover.Of(node.Data); earlier.AwaitsHook {
			h.mu.byNode[node.Node] = handover.Record{Successor: earlier.Successor, AwaitsHook: true}
		}
	}
}

// finishEarlierHandovers runs those hooks.
func (h *handovers) finishEarlierHandovers(ctx context.Context) error {
	for _, node := range h.records.ofEarlierRuns {
		earlier := h.recordOf(node.Node)
		if !earlier.AwaitsHook {
			continue
		}
		if err := h.AfterHandover(ctx, node.Node, earlier.Successor, false); err != nil {
			return &TroubleError{Why: err.Error()}
		}
	}
	return nil
}

func (h *handovers) recordOf(node string) handover.Record {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.mu.byNode[node]
}

// record replaces the record of a node. The journal gets it only if the roll has begun that node.
func (h *handovers) record(ctx context.Context, node string, changed handover.Record) error {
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
	if h.after != nil {
		if err := h.record(ctx, node, handover.Record{Successor: successor, AwaitsHook: true}); err != nil {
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
	return h.record(ctx, node, handover.Record{HoldsPoolers: h.recordOf(node).HoldsPoolers})
}

// RecordHold implements system.HandoverWatcher.
func (h *handovers) RecordHold(ctx context.Context, node string, isHolding bool) error {
	changed := h.recordOf(node)
	changed.HoldsPoolers = isHolding
	return h.record(ctx, node, changed)
}

// Say implements system.HandoverWatcher.
func (h *handovers) Say(node, text string) { h.emit(Event{Event: "note", Node: node, Note: text}) }
