package roll

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"tidal/node/api"
	"tidal/node/kit/clip"
	"tidal/node/kit/phrase"
	"tidal/node/kit/plural"
	"tidal/roll/checks"
	"tidal/roll/clusterview"
	"tidal/roll/internal/facts"
	"tidal/roll/internal/machine"
	"tidal/roll/plans"
	"tidal/roll/reports"
)

// No list of hazards is complete. But a fault that a restart reveals is visible on the first node, as something that
// the node had before and lacks now. So a roll compares each node before its stop and after its return.

const (
	// comparisonPatience is the time that a node gets to regain what it had, for example a link to a peer or a service
	// that starts late. A shorter --stall shortens it.
	comparisonPatience = 2 * time.Minute

	// journalRoomForFacts leaves enough of api.MaxRollData for a node's packages and for the canary.
	journalRoomForFacts = 6 << 10

	// noteBytes limits a sentence about what was not compared, and mostNotes the number of those for one source.
	noteBytes = 200
	mostNotes = 6
)

const lossHint = "give the node back what it has lost, and mend the cause on the other nodes too; then `tidal roll resume` compares it again. " +
	"If the loss is intended, `tidal roll resume --accept-loss` accepts it, also on further nodes that lose the same"

// comparisonRecord is the journal's record of one node's comparison.
type comparisonRecord struct {
	// Had holds the node's facts from before its stop, by source. Once the node is back, only NotCompared remains.
	Had         map[string]facts.Stored `json:"had,omitempty"`
	NotCompared []string                `json:"not_compared,omitempty"`
	// Accepted holds the losses that were found on this node, and that the operator has accepted for all nodes.
	Accepted []facts.Group `json:"accepted,omitempty"`
	// Changed holds the settings that differed at the last comparison, and AcceptedChanges the names of those that the
	// operator has since accepted for all nodes.
	Changed         []facts.Change `json:"changed,omitempty"`
	AcceptedChanges []string       `json:"accepted_changes,omitempty"`
}

// nodeComparison is the state of one node's comparison.
type nodeComparison struct {
	baselines map[string]*facts.Baseline // by source; nil unless the node is in hand
	// settings is nil unless this run has noted them.
	settings *notedSettings
	record   comparisonRecord
}

// comparison compares the nodes of one cluster. It is safe for concurrent use, if only one goroutine works on a node.
type comparison struct {
	cluster System
	driver  Driver
	plan    *plans.Plan
	records *nodeRecords
	emit    func(Event)
	await   awaitFunc

	mu struct {
		sync.Mutex
		nodes map[string]nodeComparison
	}
}

// sourcesOf returns the sources of a node's facts, by the names that they have in the journal.
func (c *comparison) sourcesOf(id string) map[string]facts.Source {
	sources := map[string]facts.Source{}
	if system := c.cluster.Capabilities().Facts; system != nil {
		sources["system"] = system
	}

	// A machine is compared once, with the node in whose name it reboots. That is never a neighbour's node.
	rebootsMachine := c.plan.Options.Reboots() && rebootsOverSSH(c.driver)
	standsForMachine := c.plan.PartOf == nil && c.plan.IsFirstOnMachine(id)
	at := slices.IndexFunc(c.plan.Nodes, func(n plans.Planned) bool { return n.Node == id })
	if rebootsMachine && standsForMachine && at >= 0 {
		sources["machine"] = MachineOf(clusterview.Node{ID: id, Address: c.plan.Nodes[at].Host})
	}

	// A profile names the folders of its nodes by itself.
	if rebootsMachine && at >= 0 && c.plan.Kind != clusterview.KindGeneric {
		sources["folders"] = machine.NodeFolders{Machine: MachineOf(clusterview.Node{ID: id, Address: c.plan.Nodes[at].Host})}
	}
	return sources
}

// adoptEarlierRuns takes over the baselines of the nodes that earlier runs have touched. A node that they have only
// checked gets a new one, because the operator may have changed it on purpose since. With acceptsLosses, it accepts
// what those runs have found to be lost. It must be called before any other method.
func (c *comparison) adoptEarlierRuns(acceptsLosses bool) {
	c.adoptRecords(acceptsLosses)

	if useTolerance := c.cluster.Capabilities().UseTolerance; useTolerance != nil {
		useTolerance(c.tolerates)
	}
}

// adoptRecords is the part of adoptEarlierRuns that leaves the cluster as it is.
func (c *comparison) adoptRecords(acceptsLosses bool) {
	c.mu.nodes = map[string]nodeComparison{}
	for id, record := range c.records.earlierComparisons {
		node := nodeComparison{record: record}
		wasTouched := c.records.entryOf(id).state.stopped() || c.records.drainedEarlier(id)
		if wasTouched && record.Had != nil {
			node.baselines = map[string]*facts.Baseline{}
			for source, stored := range record.Had {
				node.baselines[source] = stored.Baseline()
			}
		}

		for _, source := range slices.Sorted(maps.Keys(node.baselines)) {
			if acceptsLosses {
				node.record.Accepted = append(node.record.Accepted, node.baselines[source].Losses()...)
			}
		}
		if acceptsLosses {
			node.record.acceptChanges()
		}
		c.store(id, node)
	}
}

func (c *comparison) stateOf(id string) nodeComparison {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.mu.nodes[id]
}

// store prepares the baselines of a node for its next record in the journal.
func (c *comparison) store(id string, node nodeComparison) {
	// The accepted losses share the record with the facts, so they reduce the room for those.
	room := journalRoomForFacts - node.record.bytesOfChanges()
	for _, name := range facts.Describe(node.record.Accepted) {
		room -= len(name) + len(`{"name":"","lost":true},`)
	}

	node.record.Had = nil
	for source, baseline := range node.baselines {
		if node.record.Had == nil {
			node.record.Had = map[string]facts.Stored{}
		}
		node.record.Had[source] = baseline.Store(room / len(node.baselines))
	}

	c.mu.Lock()
	defer c.mu.Unlock()
	c.mu.nodes[id] = node
}

// noteBeforeStop notes what a node has, before any hook, drain or patch. A repeated attempt keeps the first notes,
// because a handover or a package may have restarted the node since.
func (c *comparison) noteBeforeStop(ctx context.Context, id string) {
	node := c.stateOf(id)
	if node.baselines != nil {
		return
	}

	node.baselines = map[string]*facts.Baseline{}
	for name, source := range c.sourcesOf(id) {
		baseline := facts.NewBaseline(source.Facts(ctx, id))
		baseline.NotCompared = shortenNotes(baseline.NotCompared)
		node.baselines[name] = baseline
	}
	node.settings = c.noteSettings(ctx, id)
	c.store(id, node)
}

func shortenNotes(notes []string) []string {
	var short []string
	for _, note := range notes[:min(len(notes), mostNotes)] {
		short = append(short, clip.Fit(note, noteBytes))
	}
	if len(notes) > mostNotes {
		short = append(short, plural.Count(len(notes)-mostNotes, "further kind")+" of facts")
	}
	return short
}

// awaitNothingLost waits until a node that is back has everything again, and fails with a *TroubleError otherwise.
func (c *comparison) awaitNothingLost(ctx context.Context, id string, d nodeData) error {
	node := c.stateOf(id)
	sources := c.sourcesOf(id)

	// The run that stopped the node may have left no facts. The report must then say that nothing was compared.
	if node.baselines == nil && len(sources) > 0 {
		note := "anything, because the run that stopped the node has noted nothing"
		node.baselines = map[string]*facts.Baseline{"": {NotCompared: []string{note}}}
	}

	var kinds []string
	for _, source := range slices.Sorted(maps.Keys(node.baselines)) {
		if sources[source] != nil {
			kinds = append(kinds, node.baselines[source].Kinds()...)
		}
	}
	if node.settings != nil {
		kinds = append(kinds, node.settings.own.Kinds()...)
	}
	if len(kinds) > 0 || len(node.record.Changed) > 0 {
		err := c.awaitComparison(ctx, id, d, &node)

		// The baselines are stored even after a failure, because they now mark the losses that a resume may accept.
		c.store(id, node)
		if err != nil {
			return err
		}
		c.emit(Event{Event: "note", Node: id, Note: "it was compared: " + strings.Join(kinds, ", ")})
	}

	c.keepOnlyNotes(id, node)
	return nil
}

func (c *comparison) awaitComparison(ctx context.Context, id string, d nodeData, node *nodeComparison) error {
	sources := c.sourcesOf(id)
	giveUpAt := time.Now().Add(min(comparisonPatience, c.plan.Options.Stall))
	wait := waitOptions{what: fmt.Sprintf("node %s to have again what it had", id), node: id, interval: settleInterval}

	var losses []string
	var settings settingsVerdict
	err := c.await(ctx, wait, func(v *clusterview.View) (bool, string, error) {
		losses = nil
		if _, err := answeringNode(v, id, d); err != nil {
			return false, "", err
		}

		for _, source := range slices.Sorted(maps.Keys(node.baselines)) {
			if sources[source] != nil {
				losses = append(losses, node.baselines[source].Compare(ctx, sources[source], id, c.tolerates)...)
			}
		}
		settings = c.compareSettings(ctx, v, id, node)

		isEqual := len(losses) == 0 && len(settings.unaccepted) == 0
		return isEqual || time.Now().After(giveUpAt), "it " + describeDamage(losses, settings.unaccepted, phrase.FirstNames), nil
	})

	// The wait ends without an error when its patience runs out, so the last look decides. That also explains a stall
	// better than the wait's own error.
	_, hasStalled := errors.AsType[*TroubleError](err)
	isDamaged := len(losses) > 0 || len(settings.unaccepted) > 0
	if isDamaged && (err == nil || hasStalled) {
		node.record.Changed = settings.unaccepted[:min(len(settings.unaccepted), mostRecordedChanges)]
		why := fmt.Sprintf("node %s is back, but %s", id, describeDamage(losses, settings.unaccepted, listLosses))
		return &TroubleError{Node: id, Why: why, Hint: hintAfterComparison(settings.unaccepted)}
	}
	if err != nil {
		return err
	}

	node.record.Changed = nil
	c.announceChanges(id, &settings)
	return nil
}

// describeDamage continues a sentence that begins with the node.
func describeDamage(losses []string, changes []facts.Change, list func([]string) string) string {
	var parts []string
	if len(losses) > 0 {
		parts = append(parts, "has lost "+list(losses))
	}
	if len(changes) > 0 {
		parts = append(parts, "runs with other settings: "+list(facts.DescribeChanges(changes)))
	}
	return strings.Join(parts, "; and it ")
}

// listLosses names many more losses than other messages do, because the operator is asked to accept them.
func listLosses(losses []string) string {
	const shown = 25
	if len(losses) <= shown {
		return strings.Join(losses, "; ")
	}
	return fmt.Sprintf("%s; and %d more", strings.Join(losses[:shown], "; "), len(losses)-shown)
}

// keepOnlyNotes frees the journal of the facts of a node that is back. If the node gets another turn, as after a failed
// trial, it gets a new baseline.
func (c *comparison) keepOnlyNotes(id string, node nodeComparison) {
	node.record.NotCompared = c.notCompared(&node)
	node.baselines = nil
	node.settings = nil
	c.store(id, node)
}

func (c *comparison) notCompared(n *nodeComparison) []string {
	if n.baselines == nil {
		return n.record.NotCompared
	}

	var notes []string
	for _, source := range slices.Sorted(maps.Keys(n.baselines)) {
		notes = append(notes, n.baselines[source].NotCompared...)
	}

	switch {
	case n.settings != nil:
		notes = append(notes, shortenNotes(n.settings.own.NotCompared())...)
	case c.cluster.Capabilities().Settings != nil:
		notes = append(notes, "the settings, because the roll was resumed, and its journal holds none of their values")
	}
	return notes
}

// tolerates implements facts.Tolerance.
func (c *comparison) tolerates(fact facts.Fact) bool {
	isInPlan := slices.ContainsFunc(c.plan.Losses, func(loss plans.Harm) bool { return facts.IsAbout(fact.Name, loss.Subject) })
	isDelivered := fact.Kind == facts.KindTrust && c.plan.Options.Certificates != ""
	if isInPlan || isDelivered || slices.ContainsFunc(strings.Fields(fact.Settings), c.acceptsChange) {
		return true
	}

	c.mu.Lock()
	defer c.mu.Unlock()
	for _, node := range c.mu.nodes {
		if facts.Covers(node.record.Accepted, fact.Kind, fact.Name) {
			return true
		}
	}
	return false
}

// addTo adds what was not compared and what was accepted to a report. It names the nodes of one cause together.
func (c *comparison) addTo(report *reports.Report) {
	nodesByNote := map[string][]string{}
	for _, id := range c.plan.Rolled() {
		node := c.stateOf(id)
		report.AcceptedLosses = append(report.AcceptedLosses, facts.Describe(node.record.Accepted)...)
		for _, name := range node.record.AcceptedChanges {
			report.AcceptedLosses = append(report.AcceptedLosses, "the former value of "+name)
		}
		for _, note := range c.notCompared(&node) {
			nodesByNote[note] = append(nodesByNote[note], id)
		}
	}

	for _, note := range slices.Sorted(maps.Keys(nodesByNote)) {
		report.NotCompared = append(report.NotCompared, fmt.Sprintf("on %s: %s", phrase.FirstNames(nodesByNote[note]), note))
	}
}

// An abort mends nothing. So what a node has lost in its comparison counts until the node has it again, or until somebody
// accepts the loss.

// EarlierLossHint says how to go on after an EarlierLoss.
const EarlierLossHint = "give it back, and mend the cause on the other nodes too; if the loss is intended, `tidal roll abort --accept-loss` accepts it"

// History reads the rolls of a journal. The id 0 means the newest one.
type History interface {
	Roll(ctx context.Context, id uint64) (api.Roll, error)
}

// EarlierLoss is what a node has lost in a roll that was aborted, and still lacks.
type EarlierLoss struct {
	Node string
	// Text is a sentence that names the node, the roll and the facts.
	Text string

	// onlyChanges is set if the node lacks no fact, and only runs with these other settings.
	onlyChanges []facts.Change
}

// EarlierLosses compares those nodes again whose comparison had failed when their roll was aborted. It contacts no other.
//
// A plan has the check "losses" exactly if there was such a loss when it was made. So the search ends at the newest roll
// whose plan lacks that check.
func EarlierLosses(ctx context.Context, history History, cluster System) ([]EarlierLoss, error) {
	var losses []EarlierLoss

	// The search begins at the newest roll, which has the id 0 in a request, and goes back from there.
	for id := uint64(0); ; {
		earlier, err := history.Roll(ctx, id)
		if api.CodeOf(err) == api.CodeRollNotFound {
			return losses, nil
		}
		if err != nil {
			return nil, err
		}

		plan := &plans.Plan{}
		if err = json.Unmarshal(earlier.Plan, plan); err != nil {
			return nil, fmt.Errorf("read the plan of roll %d: %w", earlier.ID, err)
		}
		if earlier.Status == api.RollAborted {
			ofRoll, unreadable := lossesOfAbortedRoll(ctx, &earlier, plan, cluster)
			if unreadable != nil {
				return nil, unreadable
			}
			losses = append(losses, ofRoll...)
		}

		beganBesideLosses := slices.ContainsFunc(plan.Checks, func(c checks.Check) bool { return c.Name == checks.Losses })
		if !beganBesideLosses || earlier.ID == 1 {
			return losses, nil
		}
		id = earlier.ID - 1
	}
}

func lossesOfAbortedRoll(ctx context.Context, aborted *api.Roll, plan *plans.Plan, cluster System) ([]EarlierLoss, error) {
	records, err := loadNodeRecords(plan, aborted.Nodes)
	if err != nil {
		return nil, err
	}

	driver := &Exec{Command: plan.Options.Command, Preset: plan.Options.Preset}
	earlier := &comparison{cluster: cluster, driver: driver, plan: plan, records: records}
	earlier.adoptRecords(false)

	var losses []EarlierLoss
	for _, id := range plan.Rolled() {
		if lacking := earlier.compareLostAgain(ctx, id); len(lacking) > 0 {
			text := fmt.Sprintf("node %s has lost in roll %d, and still lacks, %s", id, aborted.ID, listLosses(lacking))
			losses = append(losses, EarlierLoss{Node: id, Text: text})
		} else if changes := earlier.compareChangedAgain(ctx, id); len(changes) > 0 {
			text := fmt.Sprintf("node %s runs with other settings since roll %d: %s", id, aborted.ID, listLosses(facts.DescribeChanges(changes)))
			losses = append(losses, EarlierLoss{Node: id, Text: text, onlyChanges: changes})
		}
	}
	return losses, nil
}

// compareLostAgain returns a phrase for each loss that the journal has marked for a node, and that the node still has.
func (c *comparison) compareLostAgain(ctx context.Context, id string) []string {
	baselines := c.stateOf(id).baselines
	sources := c.sourcesOf(id)

	var lacking []string
	for _, name := range slices.Sorted(maps.Keys(baselines)) {
		lost := onlyLost(baselines[name])
		if sources[name] != nil && len(lost.Groups) > 0 && c.isStillMember(ctx, id) {
			lacking = append(lacking, lost.Compare(ctx, sources[name], id, c.tolerates)...)
		}
	}
	return lacking
}

// isStillMember reports false for a node that has left the recipe, about which no profile may be asked. It also does so if
// no node answers, which fails a status and a plan anyway.
func (c *comparison) isStillMember(ctx context.Context, id string) bool {
	v, err := c.cluster.View(ctx)
	return err == nil && slices.Contains(v.IDs(), id)
}

// onlyLost leaves out the facts that a node has kept, because the operator may have changed those on purpose since.
func onlyLost(baseline *facts.Baseline) *facts.Baseline {
	lost := &facts.Baseline{}
	for _, group := range baseline.Groups {
		if !group.IsLostWhole {
			group.Facts = slices.DeleteFunc(slices.Clone(group.Facts), func(noted facts.Noted) bool { return !noted.IsLost })
		}
		if group.IsLostWhole || len(group.Facts) > 0 {
			lost.Groups = append(lost.Groups, group)
		}
	}
	return lost
}

// CheckEarlierLosses blocks a plan that would restart a further node, which would probably lose the same. The restart of a
// node that has the loss may be its repair, and so may a new certificate. It returns no check if there is no loss.
func CheckEarlierLosses(p *plans.Plan, losses []EarlierLoss) []checks.Check {
	isNamedInPlan := func(loss EarlierLoss) bool {
		return len(loss.onlyChanges) > 0 && len(facts.Unaccepted(loss.onlyChanges, p.Options.AcceptsChange, len(p.Options.Changes) > 0)) == 0
	}
	losses = slices.DeleteFunc(slices.Clone(losses), isNamedInPlan)
	if len(losses) == 0 {
		return nil
	}

	isIntact := func(id string) bool {
		return !slices.ContainsFunc(losses, func(loss EarlierLoss) bool { return loss.Node == id })
	}
	if p.Options.Certificates != "" || !slices.ContainsFunc(p.Rolled(), isIntact) {
		return []checks.Check{{Name: checks.Losses, Level: checks.Warn, Detail: losses[0].Text}}
	}
	return []checks.Check{{Name: checks.Losses, Level: checks.Block, Detail: losses[0].Text, Hint: EarlierLossHint}}
}
