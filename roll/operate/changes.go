package operate

import (
	"context"
	"slices"

	"tidal/node/config"
	"tidal/node/kit/phrase"
	"tidal/node/kit/poll"
	"tidal/node/kit/shelltext"
	"tidal/roll"
	"tidal/roll/checks"
	"tidal/roll/clusterview"
	"tidal/roll/internal/inputs"
	"tidal/roll/pending"
	"tidal/roll/plans"
)

// A restart may load only the changes that the operator has named. This file finds the pending ones for a plan, and again
// before each stop.

// changeFinder is the part of a cluster that knows what its restarts would load.
type changeFinder interface {
	// lookForChanges looks at a running node.
	lookForChanges(ctx context.Context, n clusterview.Node, o *plans.Options) pending.Look
	// mayChangeFiles reports whether the way of the restart may itself edit a node's files.
	mayChangeFiles(o *plans.Options) bool
}

// findChanges looks at those nodes that run. One that is down has read nothing, and its restart is a repair.
func findChanges(ctx context.Context, target cluster, nodes []clusterview.Node, o *plans.Options, summary *pending.Summary, prefix string) {
	looks := make([]pending.Look, len(nodes))
	roll.AskEach(nodes, func(i int, n clusterview.Node) {
		if !n.Live() {
			looks[i].Unread = []string{"it does not run"}
			return
		}

		looks[i] = target.lookForChanges(ctx, n, o)
		if len(o.Changes) > 0 {
			looks[i].Names = append(looks[i].Names, comparedSettings(ctx, target, n.ID)...)
		}
	})
	for i := range nodes {
		summary.Add(prefix+nodes[i].ID, looks[i])
	}
}

// comparedSettings names those that the roll compares around a restart. --change accepts them even if no file has them.
func comparedSettings(ctx context.Context, target cluster, node string) []string {
	read := target.Capabilities().Settings
	if read == nil {
		return nil
	}

	var names []string
	for _, page := range read(ctx, node) {
		for _, setting := range page.Settings {
			names = append(append(names, setting.Name), setting.Aliases...)
		}
	}
	return names
}

// planChanges lists the pending changes in a plan, and adds their checks.
func (w *Session) planChanges(p *plans.Plan, found *pending.Summary) {
	o := &p.Options
	p.Pending = found.Changes
	unnamed := o.Unaccepted(found.Changes)

	if len(unnamed) > 0 {
		p.Checks = append(p.Checks, checks.Check{
			Name:   checks.Changes,
			Level:  checks.Block,
			Detail: "a restart would load what you have not named: " + pending.List(unnamed),
			Hint:   w.hintForUnnamed(unnamed),
		})
	}
	p.Checks = append(p.Checks, w.checkNamedChanges(o, found)...)

	// The comparison after a restart, and a resumed roll, know only the plan.
	o.AcceptChanges(slices.DeleteFunc(slices.Clone(found.Changes), func(change pending.Change) bool { return !o.Accepts(&change) }))

	rewritten := slices.DeleteFunc(slices.Clone(found.Rewritten), func(file pending.Change) bool { return o.AcceptsChange(file.File) })
	if len(rewritten) > 0 {
		hint := "look at those files before you go on. tidal can name an edit only if `tidal status` or a plan has seen the file before it"
		p.Checks = append(p.Checks, checks.Check{Name: checks.Changes, Level: checks.Unknown, Detail: pending.DescribeRewritten(rewritten), Hint: hint})
	}
	if found.Unread != "" {
		p.Checks = append(p.Checks, checks.Check{Name: checks.Changes, Level: checks.Unknown, Detail: "not checked: what a restart would load " + found.Unread})
	}
	if !slices.ContainsFunc(p.Checks, func(c checks.Check) bool { return c.Name == checks.Changes }) {
		p.Checks = append(p.Checks, checks.Check{Name: checks.Changes, Level: checks.OK, Detail: "a restart loads no change that you have not named"})
	}
}

func (w *Session) hintForUnnamed(unnamed []pending.Change) string {
	// Only `tidal roll` has the flag, so a delivery or `top` sends the operator there.
	command := w.CommandLine
	if len(command) == 0 {
		command = []string{"tidal", "roll"}
		if w.Target.Name != "" {
			command = append(command, "--cluster", w.Target.Name)
		}
	}
	return "take the edits back, or accept them with: " + pending.WithFlags(command, pending.NamesOf(unnamed))
}

// checkNamedChanges looks for values of --change that stand for no pending change. One that no node knows at all is
// misspelt. That is certain only if all inputs were read, and if the roll itself brings no new ones.
func (w *Session) checkNamedChanges(o *plans.Options, found *pending.Summary) []checks.Check {
	var pendingNames []string
	for _, change := range slices.Concat(found.Changes, found.Rewritten) {
		pendingNames = append(append(pendingNames, change.File), change.Settings...)
	}
	mayComeLater := o.HookBefore != "" || o.Preset == plans.PresetPatch || w.cluster.mayChangeFiles(o)
	isComplete := found.Unread == "" && !mayComeLater

	var misspelt, idle []string
	for _, named := range o.Changes {
		alone := plans.Options{Changes: []string{named}}
		switch {
		case slices.ContainsFunc(pendingNames, alone.AcceptsChange):
		case isComplete && len(found.Rewritten) == 0 && !slices.ContainsFunc(found.Names, alone.AcceptsChange):
			misspelt = append(misspelt, shelltext.Quote(named))
		default:
			idle = append(idle, shelltext.Quote(named))
		}
	}

	if len(misspelt) > 0 {
		hint := "correct or remove it; `tidal status` shows the pending changes"
		return []checks.Check{{Name: checks.Changes, Level: checks.Block, Detail: "--change names what no node has: " + phrase.FirstNames(misspelt), Hint: hint}}
	}
	if len(idle) > 0 {
		return []checks.Check{{Name: checks.Changes, Level: checks.Warn, Detail: "--change names what tidal does not see as changed: " + phrase.FirstNames(idle)}}
	}
	return nil
}

// leaveChangesToQuestion lets the question about a plan decide on its unnamed changes, if a person will answer it.
func (w *Session) leaveChangesToQuestion(p *plans.Plan) {
	if !w.AsksPerson || len(p.Options.Unaccepted(p.Pending)) == 0 {
		return
	}

	// The check of the unnamed changes is the first one of its name.
	at := slices.IndexFunc(p.Checks, func(c checks.Check) bool { return c.Name == checks.Changes })
	p.Checks[at].Level = checks.Warn

	// The hint repeats the operator's command line, whose hooks may have secrets, and the journal stores the checks.
	p.Checks[at].Hint = ""
}

// checkChangesBeforeEachStop makes the runner look at each node again, because a file can change during a roll.
func (w *Session) checkChangesBeforeEachStop(r *roll.Runner) {
	// A rollback is urgent, and a node on trial may crash at any moment anyway. A switchover stops no node.
	if r.Plan.Options.Back || r.Plan.Options.GoesBack() || r.Plan.Options.Switchover != nil {
		return
	}

	r.CheckChanges = func(ctx context.Context, n clusterview.Node) []checks.Check {
		var found pending.Summary
		if n.Live() {
			found.Add(n.ID, w.cluster.lookForChanges(ctx, n, &r.Plan.Options))
		}

		unnamed := r.Plan.Options.Unaccepted(found.Changes)
		if len(unnamed) == 0 {
			return nil
		}
		return []checks.Check{{
			Name:   checks.Changes,
			Level:  checks.Block,
			Detail: "its restart would load what you have not named: " + pending.List(unnamed),
			Hint: "take the edits back, then `tidal roll resume`. To accept them, " + checks.NewRollHint + " with " +
				pending.WithFlags(nil, pending.NamesOf(unnamed)),
		}}
	}
}

func (g recipeCluster) lookForChanges(ctx context.Context, n clusterview.Node, o *plans.Options) pending.Look {
	look := g.PendingChanges(ctx, n.ID)

	// A setting that no file has may still differ after the restart, so its name is not misspelt.
	if len(o.Changes) > 0 {
		look.Names = append(look.Names, g.NamesOfSettings(ctx, n.ID)...)
	}
	if o.Certificates == "" {
		return look
	}

	// A delivery examines the files of the recipe's certificates itself, and may restart a node in order to load them.
	for i := range look.Changes {
		if g.Config.DeliversTo(n.ID, look.Changes[i].File) {
			look.Changes[i].MadeBy = pending.ByDelivery
		}
	}
	return look
}

func (g recipeCluster) mayChangeFiles(o *plans.Options) bool {
	return !o.Reboots() && g.Config.MayChangeFiles()
}

// lookForChanges asks a tidal node, which compares its file with its running configuration. A restart in place keeps the
// arguments and the environment, so only the presets for systemd load the unit too.
func (t storeCluster) lookForChanges(ctx context.Context, n clusterview.Node, o *plans.Options) pending.Look {
	var look pending.Look
	for _, key := range config.Keys() {
		look.Names = append(look.Names, key.Name)
	}

	if o.Preset == plans.PresetSystemd || o.Reboots() {
		node := inputs.Node{ID: n.ID, Machine: roll.MachineOf(n), Memory: t.inputMemory}
		look.Add(node.Look(ctx, inputs.Program{Name: "main", Unit: "tidal", VariablePrefix: "TIDAL_"}))
	}

	ctx, cancel := context.WithTimeout(ctx, 2*poll.AnswerTime)
	defer cancel()

	local, err := t.Client.LocalStatus(ctx, n.Address)
	switch {
	case err != nil:
		look.Add(inputs.Unread(err))
	case local.ConfigProblem != "":
		look.Unread = append(look.Unread, "its file fails the check config")
	case len(local.ConfigChanged) > 0:
		look.Changes = append(look.Changes, pending.Change{Settings: local.ConfigChanged})
	}
	return look
}

func (storeCluster) mayChangeFiles(o *plans.Options) bool {
	return o.Driver != plans.DriverInPlace && o.Preset == ""
}
