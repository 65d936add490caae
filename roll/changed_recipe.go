package roll

import (
	"cmp"
	"context"
	"fmt"
)

// The rest of the runner takes a different incarnation for a restart. That is wrong if the operator has edited
// the node's probe or address since the journal recorded the former one. So a resumed roll first translates its
// journal to the current recipe:
//
//   - A node that gives the recorded answer is the same process, and goes on from its state.
//   - A node in hand that gives another answer is not known to have restarted, and is restarted again.
//   - A finished node stays finished if only its probe has changed, because the former probe saw its restart.
//   - A finished node that gives another answer at another address may be another process, so the roll pauses.

// journalTranslator does that translation.
type journalTranslator struct {
	plan    *Plan
	records *nodeRecords
	record  recordFunc
	await   awaitFunc
}

// recipeChange says what has changed in the source of a node's incarnation since its journal entry.
type recipeChange struct {
	hasNewProbe   bool
	hasNewAddress bool
}

// adoptChangedRecipe translates the journal entries of all nodes that earlier runs have stopped or finished.
func (t *journalTranslator) adoptChangedRecipe(ctx context.Context) error {
	for _, id := range t.plan.Rolled() {
		entry := t.records.entryOf(id)
		if t.records.sources.current(id) == nil || !entry.state.stopped() {
			continue
		}
		if entry.data.Source == nil {
			return t.checkRecipeIsUnchanged(ctx)
		}

		change := t.changeSinceEntry(id, entry)
		if !change.hasNewProbe && !change.hasNewAddress {
			continue
		}
		if err := t.adoptChangeOfNode(ctx, id, entry, change); err != nil {
			return err
		}
	}
	return nil
}

// checkRecipeIsUnchanged is for a stored journal that does not say how its incarnations were read. It cannot be
// translated, so the roll goes on only with the recipe of its plan.
func (t *journalTranslator) checkRecipeIsUnchanged(ctx context.Context) error {
	isUnchanged := false
	wait := waitOptions{what: "the nodes to answer the probe of the current recipe", interruptible: true}
	err := t.await(ctx, wait, func(v *View) (bool, string, error) {
		isUnchanged = v.ClusterID == t.plan.ClusterID // The id of such a cluster is a hash of its recipe.
		return true, "", nil
	})
	if err != nil || isUnchanged {
		return err
	}

	return &TroubleError{
		Why:  "the recipe has changed since an earlier release began this roll, so it is unknown which nodes have restarted",
		Hint: newRollHint,
	}
}

func (t *journalTranslator) adoptChangeOfNode(ctx context.Context, id string, entry journalEntry, change recipeChange) error {
	isMember := false
	var incarnation string
	wait := waitOptions{what: "node " + id + " to answer the probe of the current recipe", node: id, interruptible: true}
	err := t.await(ctx, wait, func(v *View) (bool, string, error) {
		var node *Node
		node, isMember = v.Node(id)
		if !isMember { // The check "members" reports a missing node.
			return true, "", nil
		}

		incarnation = node.Incarnation

		// A node at its stop may be down until the roll starts it, and a skipped one may stay down.
		mayStayDown := entry.state == StateStop || (entry.wasSkipped() && !change.hasNewAddress)
		if !node.Live() && !mayStayDown {
			return false, "", &unobservedError{node.Why()}
		}
		return true, "", nil
	})
	if err != nil || !isMember {
		return err
	}

	if entry.state == StateDone {
		return t.adoptFinishedNode(ctx, id, incarnation, change)
	}
	return t.adoptNodeInHand(ctx, id, incarnation)
}

// changeSinceEntry compares the current source of a node's incarnation with the one in its journal entry.
func (t *journalTranslator) changeSinceEntry(id string, entry journalEntry) recipeChange {
	now := t.records.sources.current(id)
	return recipeChange{
		hasNewProbe:   entry.data.Source.Probe != now.Probe,
		hasNewAddress: entry.data.Source.hasOtherAddress(now),
	}
}

// adoptNodeInHand translates the entry of a node that is stopped, but not done. incarnation is the node's answer
// to the current probe, or "" if it gives none.
func (t *journalTranslator) adoptNodeInHand(ctx context.Context, id, incarnation string) error {
	entry := t.records.entryOf(id)
	data := entry.data

	switch {
	case entry.state == StateStop && incarnation != "" && isSameIncarnation(data.Before, incarnation):
		data.Before = incarnation
	case data.After != "" && isSameIncarnation(data.After, incarnation):
		data.After = incarnation
	default:
		return t.recordUnprovenRestart(ctx, id, "the recipe has changed, so it is unknown whether the node has restarted")
	}
	return t.record(ctx, id, entry.state, data, entry.note)
}

// recordUnprovenRestart forgets the incarnations of a node in hand, so that the roll restarts it again.
func (t *journalTranslator) recordUnprovenRestart(ctx context.Context, id, note string) error {
	data := t.records.entryOf(id).data
	data.Before = ""
	data.After = ""
	data.RestartIsUnproven = true
	return t.record(ctx, id, StateStop, data, note)
}

// adoptFinishedNode translates the entry of a node that is done. incarnation is the node's answer to the current probe.
func (t *journalTranslator) adoptFinishedNode(ctx context.Context, id, incarnation string, change recipeChange) error {
	entry := t.records.entryOf(id)
	data := entry.data
	lastKnown := cmp.Or(data.After, t.plan.plannedNode(id).Incarnation)
	isSameProcess := isSameIncarnation(lastKnown, incarnation)

	switch {
	case change.hasNewAddress && !isSameProcess:
		return &TroubleError{
			Why:  fmt.Sprintf("node %s has another address than when the roll finished it, and the process there is not known to have restarted", id),
			Hint: "put its former address back into the recipe, and run `tidal roll resume`; or " + newRollHint,
		}
	case entry.wasSkipped():
		return nil
	case !isSameProcess && !change.hasNewProbe: // The node has restarted again, which checkNoneRestarted reports.
		return nil
	}

	note := entry.note
	if !isSameProcess {
		note = "its probe has changed, so a further restart since the last run would not show"
	}
	data.After = incarnation
	return t.record(ctx, id, StateDone, data, note)
}
