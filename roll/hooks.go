package roll

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"sync"

	"tidal/node/api"
	"tidal/roll/clusterview"
	"tidal/roll/plans"
)

// This file runs the hooks before and after a node, and undoes the first for a node on which the roll gives up. The
// journal says for which nodes that is due, so that an abort in another process knows it too.

// AwaitsUndo reports whether the hook Before has begun for a node, and neither the hook After nor the hook
// Undo has succeeded since.
func AwaitsUndo(n *api.RollNode) bool {
	var data nodeData
	return json.Unmarshal(n.Data, &data) == nil && data.AwaitsUndo
}

// undoableHook runs the hook Before, and takes it back with the hook Undo. It is safe for concurrent use.
type undoableHook struct {
	// before and undo are the Runner's hooks of these names. Each may be nil.
	before, undo func(ctx context.Context, node string) error
	change       Change // It may be nil.

	plan    *plans.Plan
	records *nodeRecords
	record  recordFunc
	emit    func(Event)

	mu struct {
		sync.Mutex
		awaitsUndo map[string]bool // nodes for which the hook Undo is due if the roll gives up
	}
}

// adoptEarlierHooks notes the nodes for which an earlier run has left the hook Undo due. It must be called before
// any other method.
func (h *undoableHook) adoptEarlierHooks() {
	h.mu.awaitsUndo = map[string]bool{}
	for _, node := range h.records.ofEarlierRuns {
		h.setAwaitsUndo(node.Node, h.records.entryOf(node.Node).data.AwaitsUndo)
	}
}

// runBefore runs the hook Before, and then prepares the roll's change. It first records that, because even a hook that
// fails or is killed may have done a part of its work.
func (h *undoableHook) runBefore(ctx context.Context, id string) error {
	if h.undo != nil && !h.awaitsUndo(id) {
		if err := h.recordAwaitsUndo(ctx, id, true); err != nil {
			return err
		}
	}

	var err error
	if h.before != nil {
		err = h.before(ctx, id)
	}
	if err == nil && h.change != nil {
		err = h.change.BeforeRestart(ctx, id)
	}
	if err != nil {
		return &TroubleError{Node: id, Why: fmt.Sprintf("the hook before node %s: %v", id, err)}
	}
	return nil
}

// undoAll runs the hook Undo for the nodes on which the roll gives up, and returns the last failure or "".
// A node that was restarted and is not back yet stays as it is, unless the roll ends for good.
func (h *undoableHook) undoAll(ctx context.Context, endsForGood bool) (failure string) {
	for _, id := range h.plan.Rolled() {
		isDue := h.awaitsUndo(id) && (endsForGood || !h.records.entryOf(id).state.stopped())
		if h.undo == nil || !isDue {
			continue
		}

		note := "the hook undo has run"
		err := h.undo(ctx, id)
		if err == nil {
			err = h.recordAwaitsUndo(ctx, id, false)
		}
		if err != nil {
			note = "the hook undo has failed: " + err.Error()
			failure = "node " + id + ": " + note
		}
		h.emit(Event{Event: "note", Node: id, Note: note})
	}
	return failure
}

func (h *undoableHook) awaitsUndo(id string) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.mu.awaitsUndo[id]
}

// setAwaitsUndo takes effect in the journal with the node's next record.
func (h *undoableHook) setAwaitsUndo(id string, awaits bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.mu.awaitsUndo[id] = awaits
}

// recordAwaitsUndo records the node's present state again, with the new value.
func (h *undoableHook) recordAwaitsUndo(ctx context.Context, id string, awaits bool) error {
	h.setAwaitsUndo(id, awaits)
	entry := h.records.entryOf(id)
	err := h.record(ctx, id, entry.state, entry.data, entry.note)
	if err != nil {
		h.setAwaitsUndo(id, !awaits)
	}
	return err
}

// runHookAfter runs the hook After for a node that has settled.
//
// An operator's hook may restart that node once more, for example after it has installed an
// extension. The new process must then catch up and settle like the first, before another node
// stops. Its incarnation replaces d.After, so that the roll does not later take it for a crash.
func (r *Runner) runHookAfter(ctx context.Context, id string, d *nodeData) error {
	var err error
	if r.Change != nil {
		err = r.Change.AfterRestart(ctx, id)
	}
	if err == nil && r.After != nil {
		err = r.After(ctx, id)
	}
	if err != nil {
		return &TroubleError{Node: id, Why: fmt.Sprintf("the hook after node %s: %v", id, err)}
	}

	// The confirmation of a change restarts nothing.
	if r.After == nil {
		return nil
	}
	incarnation, err := r.awaitAnswerAfterHook(ctx, id)
	if err != nil || incarnation == d.After {
		return err
	}

	d.After = incarnation
	d.LeftRunning = false
	note := "it has restarted during the hook, and has the boot id " + incarnation + "; the roll's count may lack requests that this has failed"
	if err = r.record(ctx, id, StateStarted, *d, note); err != nil {
		return err
	}
	return r.awaitSettled(ctx, id, d)
}

// awaitAnswerAfterHook waits until a node answers, and returns its incarnation.
func (r *Runner) awaitAnswerAfterHook(ctx context.Context, id string) (incarnation string, err error) {
	wait := waitOptions{what: fmt.Sprintf("node %s to answer after the hook", id), node: id}
	err = r.await(ctx, wait, func(v *clusterview.View) (bool, string, error) {
		n, isMember := v.Node(id)
		switch {
		case !isMember:
			return false, "", &TroubleError{Node: id, Why: fmt.Sprintf("node %s is no longer a member", id)}
		case !n.Live():
			return false, "", &unobservedError{n.Why()}
		}
		incarnation = n.Incarnation
		return true, "", nil
	})

	if trouble, pauses := errors.AsType[*TroubleError](err); pauses && trouble.Hint == "" {
		trouble.Hint = "check whether the hook has stopped the node; when it answers: `tidal roll resume`, which runs the hook again"
	}
	return incarnation, err
}
