package roll

import (
	"cmp"
	"context"
	"crypto/sha256"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"tidal/roll/checks"
	"tidal/roll/clusterview"
	"tidal/roll/plans"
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
	plan    *plans.Plan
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
	err := t.await(ctx, wait, func(v *clusterview.View) (bool, string, error) {
		isUnchanged = v.ClusterID == t.plan.ClusterID // The id of such a cluster is a hash of its recipe.
		return true, "", nil
	})
	if err != nil || isUnchanged {
		return err
	}

	return &TroubleError{
		Why:  "the recipe has changed since an earlier release began this roll, so it is unknown which nodes have restarted",
		Hint: checks.NewRollHint,
	}
}

func (t *journalTranslator) adoptChangeOfNode(ctx context.Context, id string, entry journalEntry, change recipeChange) error {
	isMember := false
	var incarnation string
	wait := waitOptions{what: "node " + id + " to answer the probe of the current recipe", node: id, interruptible: true}
	err := t.await(ctx, wait, func(v *clusterview.View) (bool, string, error) {
		var node *clusterview.Node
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
	lastKnown := cmp.Or(data.After, t.plan.PlannedNode(id).Incarnation)
	isSameProcess := isSameIncarnation(lastKnown, incarnation)

	switch {
	case change.hasNewAddress && !isSameProcess:
		return &TroubleError{
			Why:  fmt.Sprintf("node %s has another address than when the roll finished it, and the process there is not known to have restarted", id),
			Hint: "put its former address back into the recipe, and run `tidal roll resume`; or " + checks.NewRollHint,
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

// A recipe's own probe can change its answer although its text is the same. For example, the operator may edit a
// script that it calls, or resume in another time zone. A resumed roll therefore looks for a witness, which is a node
// that still gives its recorded answer. Without a witness, a different answer proves no restart.

// doubtProbeWithoutWitness marks the restarts that a resumed roll cannot prove. It must run before any entry gets an
// answer of the current probe, because such an entry would be a false witness.
func (t *journalTranslator) doubtProbeWithoutWitness(ctx context.Context) error {
	if !slices.ContainsFunc(t.plan.Rolled(), t.records.sources.hasOwnProbe) {
		return nil
	}

	var view *clusterview.View
	err := t.await(ctx, waitOptions{what: "a view of the cluster"}, func(v *clusterview.View) (bool, string, error) {
		view = v
		return true, "", nil
	})
	if err != nil {
		return err
	}
	t.records.sources.planLacksWitness = !t.hasWitnessOfPlan(view)

	// A node that is past its stop needs no witness, because an earlier run has seen its restart.
	for _, id := range t.plan.Rolled() {
		entry := t.records.entryOf(id)
		if entry.state != StateStop || entry.data.Before == "" || t.hasWitnessOfStop(view, id) {
			continue
		}

		note := "no node shows that the probe answers as before, so it is unknown whether the node has restarted"
		if err = t.recordUnprovenRestart(ctx, id, note); err != nil {
			return err
		}
	}
	return nil
}

// hasWitnessOfPlan reports whether the probe is shown to answer as it did when the plan was made.
func (t *journalTranslator) hasWitnessOfPlan(v *clusterview.View) bool {
	return slices.ContainsFunc(t.plan.Nodes, func(planned plans.Planned) bool {
		return givesAnswer(v, planned.Node, planned.Incarnation)
	})
}

// hasWitnessOfStop reports whether the probe is shown to answer as it did when the roll stopped the given node.
func (t *journalTranslator) hasWitnessOfStop(v *clusterview.View, id string) bool {
	answerAtStop := t.records.entryOf(id).data.Before
	if givesAnswer(v, id, answerAtStop) {
		return true
	}

	// The probe may have changed between the plan and the stop, and changed back since.
	probeAtStopWasAsPlanned := isSameIncarnation(answerAtStop, t.plan.PlannedNode(id).Incarnation)
	if probeAtStopWasAsPlanned && t.hasWitnessOfPlan(v) {
		return true
	}

	// The checks before the stop have compared the answer of each finished node with its entry.
	return slices.ContainsFunc(t.records.finished(), func(done finishedNode) bool {
		return givesAnswer(v, done.id, done.data.After)
	})
}

// givesAnswer reports whether a node answers the probe of its incarnation with the recorded text.
func givesAnswer(v *clusterview.View, id, recorded string) bool {
	node, isMember := v.Node(id)
	return isMember && node.Live() && isSameIncarnation(recorded, node.Incarnation)
}

// incarnationSource records how the incarnations in a node's journal entry were read. Two different incarnations
// prove a restart only if they have the same source. It holds hashes, because an address may have a password.
type incarnationSource struct {
	Address map[string]string `json:"address,omitempty"`
	Probe   string            `json:"probe"`
	// PlanLacksWitness is that field of the incarnationSources of the run that wrote the entry.
	PlanLacksWitness bool `json:"plan_lacks_witness,omitempty"`
}

// incarnationSources tells how a run reads the incarnations of its nodes.
type incarnationSources struct {
	// sourceOf is Capabilities.IncarnationSource. It is nil if the cluster has no recipe.
	sourceOf func(node string) (address map[string]string, probe string)
	plan     *plans.Plan
	// planLacksWitness is set if no node gave the plan's answer to the recipe's own probe when this run resumed the
	// roll. It does not change once the run works on nodes.
	planLacksWitness bool
}

// hasOwnProbe reports whether a node's incarnation comes from a probe of the recipe, and not from built-in code.
func (s incarnationSources) hasOwnProbe(id string) bool {
	if s.sourceOf == nil {
		return false
	}
	_, probe := s.sourceOf(id)
	return probe != ""
}

// current returns the source of a node's incarnation in this run, or nil if the cluster has no recipe.
func (s incarnationSources) current(id string) *incarnationSource {
	if s.sourceOf == nil {
		return nil
	}

	address, probe := s.sourceOf(id)
	source := &incarnationSource{Address: map[string]string{}, Probe: shortHash(probe), PlanLacksWitness: s.planLacksWitness}
	for key, value := range address {
		source.Address[key] = shortHash(value)
	}
	return source
}

func shortHash(text string) string { return fmt.Sprintf("%.8x", sha256.Sum256([]byte(text))) }

// hasOtherAddress reports whether a value of the address has changed. One that was only added or removed, such as
// the path of a file for a new probe, does not move the node.
func (s *incarnationSource) hasOtherAddress(now *incarnationSource) bool {
	for key, before := range s.Address {
		if value, isSet := now.Address[key]; isSet && value != before {
			return true
		}
	}
	return false
}

// probeDiffersFromPlan reports whether a node's incarnation comes from another probe than when the plan was made.
func (s incarnationSources) probeDiffersFromPlan(id string) bool {
	if s.sourceOf == nil {
		return false
	}

	plannedProbe := ""
	for _, command := range s.plan.Commands {
		if command.Node == id && command.What == "incarnation" {
			plannedProbe = command.Command
		}
	}
	_, probe := s.sourceOf(id)
	isNewlyBuiltIn := probe == "" && s.plan.Profile == ""
	return probe != plannedProbe || isNewlyBuiltIn
}

// hasRestartedSincePlan reports whether an incarnation proves that a node has restarted since the plan was made.
// source says how the incarnation was read, and may be nil.
func (s incarnationSources) hasRestartedSincePlan(id, incarnation string, source *incarnationSource) bool {
	if source != nil && source.PlanLacksWitness {
		return false
	}

	listsProbes := s.plan.PartOf == nil // The plan of a neighbour's part has no commands.
	if listsProbes && s.probeDiffersFromPlan(id) {
		return false
	}
	return !isSameIncarnation(s.plan.PlannedNode(id).Incarnation, incarnation)
}

// isSameIncarnation also recognises two spellings of a number. For example, etcd's metrics show the start time
// 1.79909169504e+09, which the built-in profile reports as 1799091695.04.
func isSameIncarnation(a, b string) bool {
	if a == b {
		return true
	}

	// Long integers are compared as text, because a float would round their last digits away.
	hasExponent := strings.Contains(a, "e+") || strings.Contains(b, "e+")
	numberA, errA := strconv.ParseFloat(a, 64)
	numberB, errB := strconv.ParseFloat(b, 64)
	return hasExponent && errA == nil && errB == nil && numberA == numberB
}
