package roll

import (
	"context"
	"encoding/json"
	"hash/maphash"
	"slices"
	"strings"

	"tidal/node/kit/phrase"
	"tidal/node/kit/shelltext"
	"tidal/roll/clusterview"
	"tidal/roll/internal/facts"
	"tidal/roll/plans"
)

// This file has the part of the comparison that concerns settings. A restart may change only those that the operator has
// named, that the system has announced, or that an upgrade brings.

const (
	// mostRecordedChanges is the number of changed settings that the journal has room for. A resume accepts only those.
	mostRecordedChanges = 25
	// mostWitnesses limits the other nodes whose settings are read beside those of the node that restarts.
	mostWitnesses = 2
)

// notedSettings holds what is known of the settings before the stop of a node.
type notedSettings struct {
	key       maphash.Seed
	own       facts.Configuration
	witnesses []witnessOfSettings
}

// witnessOfSettings is another node, which shows what somebody changes in the whole cluster during the restart.
type witnessOfSettings struct {
	id, incarnation string
	before          facts.Configuration
}

// settingsVerdict is the result of one look at the settings of a node that is back.
type settingsVerdict struct {
	unaccepted []facts.Change
	// harmless has the changes that are accepted, announced, or part of an upgrade.
	harmless []facts.Change
}

// noteSettings returns nil if the cluster does not tell its settings.
func (c *comparison) noteSettings(ctx context.Context, id string) *notedSettings {
	if c.cluster.Capabilities().Settings == nil {
		return nil
	}
	noted := &notedSettings{key: maphash.MakeSeed()}

	// The witnesses come first. A change that reaches the node after its own look then reaches them after theirs too.
	if v, err := c.cluster.View(ctx); err == nil {
		for _, other := range c.witnessesFor(v, id) {
			before := c.readSettings(ctx, noted.key, other.ID)
			noted.witnesses = append(noted.witnesses, witnessOfSettings{id: other.ID, incarnation: other.Incarnation, before: before})
		}
	}

	noted.own = c.readSettings(ctx, noted.key, id)
	return noted
}

func (c *comparison) readSettings(ctx context.Context, key maphash.Seed, id string) facts.Configuration {
	return facts.NoteConfiguration(key, c.cluster.Capabilities().Settings(ctx, id))
}

// witnessesFor returns some other nodes that run. It leaves out those that the roll has in hand, or has found changed,
// because they may have loaded the same edit.
func (c *comparison) witnessesFor(v *clusterview.View, id string) []clusterview.Node {
	others := slices.DeleteFunc(slices.Clone(v.Nodes), func(n clusterview.Node) bool {
		return n.ID == id || !n.Live() || c.stateOf(n.ID).baselines != nil
	})
	return others[:min(len(others), mostWitnesses)]
}

// compareSettings looks at a node that is back.
func (c *comparison) compareSettings(ctx context.Context, v *clusterview.View, id string, node *nodeComparison) settingsVerdict {
	noted := node.settings
	if noted == nil {
		return settingsVerdict{unaccepted: c.lastingChanges(ctx, v, id)}
	}

	restart := facts.Span{Before: noted.own, After: c.readSettings(ctx, noted.key, id)}
	changes, expected := restart.Before.ChangesUntil(restart.After, c.plan.Options.Preset == plans.PresetPatch)
	unaccepted := c.withoutAccepted(changes)

	// A witness that has restarted too proves nothing.
	for _, witness := range noted.witnesses {
		other, isListed := v.Node(witness.id)
		if len(unaccepted) > 0 && isListed && other.Incarnation == witness.incarnation {
			meanwhile := facts.Span{Before: witness.before, After: c.readSettings(ctx, noted.key, witness.id)}
			unaccepted = slices.DeleteFunc(unaccepted, func(change facts.Change) bool { return meanwhile.Explains(change, restart) })
		}
	}
	return settingsVerdict{unaccepted: unaccepted, harmless: slices.Concat(changes, expected)}
}

// lastingChanges returns those changes that an earlier run has found on a node, and that are not known to be undone.
func (c *comparison) lastingChanges(ctx context.Context, v *clusterview.View, id string) []facts.Change {
	changes := c.withoutAccepted(c.stateOf(id).record.Changed)
	if len(changes) == 0 || c.cluster.Capabilities().Settings == nil {
		return nil
	}

	key := maphash.MakeSeed()
	var others []facts.Configuration
	for _, other := range c.witnessesFor(v, id) {
		others = append(others, c.readSettings(ctx, key, other.ID))
	}

	own := c.readSettings(ctx, key, id)
	return slices.DeleteFunc(changes, func(change facts.Change) bool { return own.HasUndone(change, others) })
}

// compareChangedAgain is lastingChanges for a roll that was aborted.
func (c *comparison) compareChangedAgain(ctx context.Context, id string) []facts.Change {
	if len(c.stateOf(id).record.Changed) == 0 {
		return nil
	}

	v, err := c.cluster.View(ctx)
	if err != nil || !slices.Contains(v.IDs(), id) {
		return nil // isStillMember has the reason.
	}
	return c.lastingChanges(ctx, v, id)
}

func (c *comparison) withoutAccepted(changes []facts.Change) []facts.Change {
	return facts.Unaccepted(changes, c.acceptsChange, len(c.plan.Options.Changes) > 0)
}

// acceptsChange reports whether the operator has accepted the change of a setting, in the plan or after a pause.
func (c *comparison) acceptsChange(name string) bool {
	// A node may show only that a section has changed, of which the operator has named one key.
	isWithin := func(named string) bool { return strings.HasPrefix(named, name+".") }

	options := &c.plan.Options
	if options.AllowConfigChange || options.AcceptsChange(name) || slices.ContainsFunc(options.Changes, isWithin) {
		return true
	}

	c.mu.Lock()
	defer c.mu.Unlock()
	for _, node := range c.mu.nodes {
		if slices.Contains(node.record.AcceptedChanges, name) {
			return true
		}
	}
	return false
}

// announceChanges names the settings that differ on a node which has passed its comparison.
func (c *comparison) announceChanges(id string, verdict *settingsVerdict) {
	if names := facts.NamesOf(verdict.harmless); len(names) > 0 {
		c.emit(Event{Event: "note", Node: id, Note: "its settings have changed as expected: " + phrase.FirstNames(names)})
	}
}

// acceptChanges accepts the changes for which the roll has paused.
func (r *comparisonRecord) acceptChanges() {
	r.AcceptedChanges = append(r.AcceptedChanges, facts.NamesOf(r.Changed)...)
	r.Changed = nil
}

// bytesOfChanges returns the room that the changes take in the journal.
func (r *comparisonRecord) bytesOfChanges() int {
	encoded, _ := json.Marshal(comparisonRecord{Changed: r.Changed, AcceptedChanges: r.AcceptedChanges}) //nolint:errchkjson // Strings and booleans cannot fail.
	return len(encoded)
}

// hintAfterComparison returns the ways on for a node that has lost something, or that has these changes.
func hintAfterComparison(changes []facts.Change) string {
	const mostFlags = 5

	named := slices.DeleteFunc(slices.Clone(changes), facts.Change.IsOfWholePage)
	if len(named) == 0 {
		return lossHint
	}

	// Any other name also accepts a digest.
	if settings := slices.DeleteFunc(slices.Clone(named), func(change facts.Change) bool { return change.IsDigest }); len(settings) > 0 {
		named = settings
	}
	names := facts.NamesOf(named)

	var flags []string
	for _, name := range names[:min(len(names), mostFlags)] {
		flags = append(flags, "--change "+shelltext.Quote(name))
	}
	return "give the node back what it had, and mend the cause on the other nodes too; then `tidal roll resume` compares it again. " +
		"If this is intended, `tidal roll resume --accept-loss` accepts it, also on further nodes. " +
		"A new roll accepts it in advance with `" + strings.Join(flags, " ") + "`"
}
