package roll

import (
	"context"
	"encoding/json"
	"fmt"

	"tidal/node/api"
)

// This file undoes the hook Before for a node on which the roll gives up. The journal says for which nodes
// that is due, so that an abort in another process knows it too.

// AwaitsUndo reports whether the hook Before has begun for a node, and neither the hook After nor the hook
// Undo has succeeded since.
func AwaitsUndo(n *api.RollNode) bool {
	var data nodeData
	return json.Unmarshal(n.Data, &data) == nil && data.AwaitsUndo
}

// runHookBefore runs the hook Before. It first records that, because even a hook that fails or is killed may
// have done a part of its work.
func (r *Runner) runHookBefore(ctx context.Context, id string) error {
	if r.Undo != nil && !r.awaitsUndo(id) {
		if err := r.recordAwaitsUndo(ctx, id, true); err != nil {
			return err
		}
	}
	if r.Before == nil {
		return nil
	}
	if err := r.Before(ctx, id); err != nil {
		return &TroubleError{Node: id, Why: fmt.Sprintf("the hook before node %s: %v", id, err)}
	}
	return nil
}

// undoHooks runs the hook Undo for the nodes on which the roll gives up, and returns the last failure or "".
// A node that was restarted and is not back yet stays as it is, unless the roll ends for good.
func (r *Runner) undoHooks(ctx context.Context, endsForGood bool) (failure string) {
	for _, id := range r.Plan.Rolled() {
		isDue := r.awaitsUndo(id) && (endsForGood || !r.entryOf(id).state.stopped())
		if r.Undo == nil || !isDue {
			continue
		}

		note := "the hook undo has run"
		err := r.Undo(ctx, id)
		if err == nil {
			err = r.recordAwaitsUndo(ctx, id, false)
		}
		if err != nil {
			note = "the hook undo has failed: " + err.Error()
			failure = "node " + id + ": " + note
		}
		r.emit(Event{Event: "note", Node: id, Note: note})
	}
	return failure
}

func (r *Runner) awaitsUndo(id string) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.mu.awaitsUndo[id]
}

// setAwaitsUndo takes effect in the journal with the node's next record.
func (r *Runner) setAwaitsUndo(id string, awaits bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.mu.awaitsUndo[id] = awaits
}

// recordAwaitsUndo records the node's present state again, with the new value.
func (r *Runner) recordAwaitsUndo(ctx context.Context, id string, awaits bool) error {
	r.setAwaitsUndo(id, awaits)
	entry := r.entryOf(id)
	err := r.record(ctx, id, entry.state, entry.data, entry.note)
	if err != nil {
		r.setAwaitsUndo(id, !awaits)
	}
	return err
}
