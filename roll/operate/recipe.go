package operate

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"tidal/node/api"
	"tidal/node/kit/fault"
	"tidal/node/kit/phrase"
	"tidal/roll"
	"tidal/roll/checks"
	"tidal/roll/clusterview"
	"tidal/roll/contexts"
	"tidal/roll/monitor"
	"tidal/roll/plans"
	"tidal/roll/preflight"
	"tidal/roll/profile"
	"tidal/roll/recipe"
	"tidal/roll/reports"
	"tidal/roll/store"
)

// recipeCluster implements cluster for another system, with the commands and probes of its recipe.
type recipeCluster struct {
	*recipe.Cluster

	target contexts.Target
}

func (g recipeCluster) fitOptions(request Request, o plans.Options) (plans.Options, error) {
	// This comes before the first probe, so that the refusal does not depend on the tools of such a recipe.
	if err := profile.CheckConverted(g.target); err != nil {
		return o, err
	}

	onlyForTidal := func(flag string) error {
		return fault.WithHint(fault.Usagef("%s: --%s is only for tidal clusters", request.Origin, flag), "the commands of "+g.Config.Name+" are in the operator's file")
	}

	if request.BinaryFile != nil {
		return o, onlyForTidal("binary")
	}
	if request.AllowConfigChange != nil {
		return o, onlyForTidal("allow-config-change")
	}
	if o.Version != "" && !g.Config.HasVersion() {
		return o, fault.WithHint(fault.Usagef("%s: --upgrade-to: the version of a node of %s is not known", request.Origin, g.Config.Name), "give the cluster a probe: version = {url = …, find = …}")
	}
	if o.If == plans.ConditionOutdated && !g.KnowsOutdated() {
		return o, fault.WithHint(fault.Usagef("%s: --if outdated: nothing tells whether a node of %s is outdated", request.Origin, g.Config.Name), "give the recipe a probe outdated")
	}

	// A recipe has only this driver. The options for a part of another cluster's roll arrive with tidal's.
	o.Driver = clusterview.KindGeneric
	o.Version = g.Config.NormalVersion(o.Version)

	switch {
	case g.Canary() != nil:
	case request.MaxRefusals != nil:
		return o, fault.WithHint(fault.Usagef("%s: --max-refusals: cluster %s has no canary to count refusals", request.Origin, g.Config.Name), canaryHint)
	case o.MaxRefusals > 0:
		return o, noCanary(g.Config.Name)
	}

	if err := checkPlaceholders(g.Config, o); err != nil {
		return o, err
	}
	return o, contexts.CheckSecrets(g.Config)
}

const canaryHint = "give the cluster a canary: " + contexts.ContextsHint

func noCanary(name string) error {
	return fault.WithHint(fault.WithCode(fault.Config, fmt.Errorf("cluster %s has roll.max_refusals, but no canary to count refusals", name)), canaryHint)
}

// checkPlaceholders fails if a node lacks a value that the preset or the condition needs.
func checkPlaceholders(conf *recipe.Config, o plans.Options) error {
	usesSSH := o.Reboots() || o.If == plans.ConditionRebootRequired
	if err := conf.CheckCommand("{host}"); err != nil && usesSSH {
		return fault.WithHint(fault.WithCode(fault.Config, fmt.Errorf("cluster %s: the preset %w", conf.Name, err)), "give each node the key host")
	}
	if err := conf.CheckCommand(o.If); err != nil {
		return fault.WithCode(fault.Config, fmt.Errorf("cluster %s: the condition %w", conf.Name, err))
	}
	return nil
}

// prepare sets up the runner r with the commands and the canary that the operator's file has now.
// It calls tell if they differ from those in the plan.
func (g recipeCluster) prepare(r *roll.Runner, tell func(string)) {
	r.Driver = g.Cluster
	r.Canary = g.Canary()
	r.Safe = func(ctx context.Context, nodes []clusterview.Node) checks.Check {
		return g.CheckSafeInPlan(ctx, r.Plan, nodes)
	}
	g.StopsWith = r.Plan.StopsWith
	// The plan may come from a recipe whose probe spelt the version otherwise, such as 150018 for 15.18.
	r.Plan.Options.Version = g.Config.NormalVersion(r.Plan.Options.Version)

	if o := r.Plan.Options; o.Reboots() {
		r.Driver = &roll.Exec{Command: o.Command, Preset: o.Preset, Cluster: g.Cluster, Limit: o.Limit()}
		r.AroundReboot = g.AroundReboot
		r.Service = recipeService{g.Cluster}
	}
	if g.KnowsOutdated() {
		r.Outdated = g.outdatedIn(r.Plan)
	}

	// The restart command of an earlier run may still be running for a node in the state stop.
	for _, n := range r.Roll.Nodes {
		if roll.State(n.State) == roll.StateStop {
			g.Begun(n.Node, r.Plan.Options.Stall)
		}
	}

	// The recipe may have been edited since the plan was made. Its present commands run, so the operator is told of a
	// difference.
	now := *r.Plan
	now.Commands = nil
	g.Config.Describe(&now)
	if !slices.Equal(now.Commands, r.Plan.Commands) {
		tell("using the current commands of the operator's file, which differ from the plan")
	}
	if now.Canary != r.Plan.Canary {
		tell(canaryChange(r.Plan.Canary, now.Canary))
		r.Plan.Canary = now.Canary // The checks must refer to the canary that really runs.
	}
}

// canaryChange returns the message for a canary that has changed since the plan was made. Its
// parameters are the old and the new command, where "" means that there is no canary.
func canaryChange(was, now string) string {
	switch {
	case now == "":
		return "the operator's file has no canary any more: refusals are not counted, and --max-refusals has no effect"
	case was == "":
		return "using the current canary of the operator's file: the plan had none, and its failures count from here on"
	}
	return "using the current canary of the operator's file: the plan had another"
}

func (g recipeCluster) plan(ctx context.Context, v *clusterview.View, o plans.Options, _ *store.Binary) (*plans.Plan, error) {
	if err := profile.CheckConverted(g.target); err != nil {
		return nil, err
	}

	if o.Switchover != nil {
		return g.PlanSwitchover(ctx, v, o)
	}

	markSharedMachines(ctx, g.Config, v, o)
	p, err := g.Plan(ctx, v, o)
	if err != nil {
		return nil, fault.WithCode(fault.Usage, err)
	}

	p.Notes = append(p.Notes, g.procedureNotes(ctx, v.Nodes)...)

	rolled := p.Pick(v)
	p.Checks = append(p.Checks, g.CheckHandover(ctx, rolled)...)
	p.Checks = append(p.Checks, preflight.CheckLogins(ctx, g.Cluster, &g.target.Settings, o, rolled)...)
	if o.Reboots() { // planSharedHosts looks for unlisted members, because it knows all machines that reboot.
		p.Checks = append(p.Checks, preflight.CheckUnits(ctx, g.Cluster, p.Rolled()))
	} else {
		p.Checks = append(p.Checks, refuseIncompleteRoll(&o, g.checkUnlisted(ctx, nil))...)
	}
	return p, nil
}

// stage has nothing to do: the cluster's own commands install a new version.
func (recipeCluster) stage(context.Context, *plans.Plan, *store.Binary) error { return nil }

func (recipeCluster) binaries(command string) (*store.Cluster, error) {
	return nil, fault.WithHint(fault.Usagef("%s: only tidal nodes accept binaries", command), "install the binary yourself, then roll")
}

// checkResume refuses a plan that has another cluster's name, which can happen if two clusters are
// configured with the same journal. It also refuses a plan for other nodes.
func (g recipeCluster) checkResume(id uint64, p *plans.Plan) error {
	if p.Cluster != g.Config.Name {
		return fault.WithHint(fault.WithCode(fault.Refused, fmt.Errorf("roll %d belongs to cluster %s, not to %s: the two share a journal", id, p.Cluster, g.Config.Name)),
			"tidal roll resume --cluster "+p.Cluster+"; and give each cluster a journal of its own")
	}
	if err := g.checkHasPlannedNodes(id, p); err != nil {
		return err
	}
	if err := profile.CheckConverted(g.target); err != nil {
		return err
	}
	return contexts.CheckSecrets(g.Config)
}

// binaryFailure returns "", because tidal installs no binaries on other systems.
func (recipeCluster) binaryFailure(context.Context, *api.Roll) string { return "" }

// checkAborted probes the nodes that roll r had drained or stopped, but had not finished. It
// returns an error if any of them is down.
func (g recipeCluster) checkAborted(ctx context.Context, r *api.Roll) error {
	var touched []string
	for _, n := range r.Nodes {
		gotPastChecks := slices.ContainsFunc(n.Steps, func(s api.RollStep) bool { return roll.State(s.State) != roll.StateCheck })
		if gotPastChecks && roll.State(n.State) != roll.StateDone {
			touched = append(touched, n.Node)
		}
	}
	if len(touched) == 0 {
		return nil
	}

	v, err := g.View(ctx)
	if err != nil {
		return fault.WithCode(fault.Failed, fmt.Errorf("roll %d may have left node %s down: %w", r.ID, strings.Join(touched, ", "), err))
	}

	var down, only []string
	for _, n := range v.Nodes {
		if slices.Contains(touched, n.ID) && !n.Live() {
			down = append(down, fmt.Sprintf("node %s down (%s)", n.ID, n.Silent))
			only = append(only, "--only "+n.ID)
		}
	}
	if len(down) == 0 {
		return nil
	}

	return fault.WithHint(fault.WithCode(fault.Failed, fmt.Errorf("roll %d has left %s", r.ID, strings.Join(down, ", and "))),
		fmt.Sprintf("start it, or have its restart command run: tidal roll --cluster %s %s", g.Config.Name, strings.Join(only, " ")))
}

func (g recipeCluster) earlierLosses(ctx context.Context, history roll.History) ([]roll.EarlierLoss, error) {
	return roll.EarlierLosses(ctx, history, g)
}

func (recipeCluster) nextStep(context.Context, *plans.Plan) string { return "" }

func (recipeCluster) claims() claimRules {
	return claimRules{
		undrainFailed: "node %s could not be undrained, and stays drained: %v",
		afterUnlock:   "a node that it drained stays drained until you undrain it or another roll restarts it",
	}
}

// outdatedIn returns the function that tells a roll whether a node is outdated. With --if outdated, the
// operator may have made the change a moment ago, so the function first gives the node time to notice it.
func (g recipeCluster) outdatedIn(p *plans.Plan) func(context.Context, string) (reports.Outdated, error) {
	if p.Options.If != plans.ConditionOutdated {
		return g.Outdated
	}

	began := time.Now()
	return func(ctx context.Context, node string) (reports.Outdated, error) {
		if err := g.AwaitNotice(ctx, node, began); err != nil {
			return reports.Outdated{}, err
		}
		return g.Outdated(ctx, node)
	}
}

// procedureNotes tells the operator before a roll of a change that this roll cannot apply.
func (g recipeCluster) procedureNotes(ctx context.Context, nodes []clusterview.Node) []string {
	// Such a change concerns the primary in any case.
	at := slices.IndexFunc(nodes, func(n clusterview.Node) bool { return n.Role == clusterview.RoleLeader && n.SystemRole != "" })
	if at < 0 || !g.KnowsOutdated() {
		return nil
	}

	outdated, err := g.Outdated(ctx, nodes[at].ID)
	if err != nil || outdated.Procedure == "" {
		return nil
	}
	return []string{fmt.Sprintf("Node %s is outdated: %s.", nodes[at].ID, outdated.Why), outdated.Procedure + "."}
}

// recipeService implements roll.Service with the command restart of a recipe.
type recipeService struct{ *recipe.Cluster }

func (s recipeService) Unit(node string) string { return s.Config.Value(node, "unit") }

// The next methods deal with a recipe that the operator has edited while a roll is open.

// Capabilities implements roll.System.
func (g recipeCluster) Capabilities() roll.Capabilities {
	capabilities := g.Cluster.Capabilities()
	capabilities.IncarnationSource = g.incarnationSource
	return capabilities
}

// incarnationSource tells a roll.Runner where a node is, and which probe reads its incarnation. The runner records
// both, so that it does not take the answer of an edited probe for a restart.
func (g recipeCluster) incarnationSource(node string) (address map[string]string, probe string) {
	keysOfProfiles := []string{"host", "port", "url", "http_port", "monitor"}
	ownKeys := slices.Collect(maps.Keys(g.target.Nodes[node]))

	address = map[string]string{}
	for _, key := range slices.Concat(keysOfProfiles, ownKeys) {
		value := g.Config.Value(node, key)
		isOnlyLabel := key == "zone" || key == "group"
		if value != "" && !isOnlyLabel {
			address[key] = value
		}
	}

	described := plans.Plan{Nodes: []plans.Planned{{Node: node}}}
	g.Config.Describe(&described)
	for _, command := range described.Commands {
		if command.What == "incarnation" {
			probe = command.Command
		}
	}
	return address, probe
}

// Undrain implements roll.System. A node that has left the recipe must not keep a roll from being aborted, unless
// the recipe has a command that should have undrained it.
func (g recipeCluster) Undrain(ctx context.Context, node string, hold roll.Hold) error {
	_, isInRecipe := g.target.Nodes[node]
	if !isInRecipe && g.target.Undrain == nil {
		return nil
	}
	return g.Cluster.Undrain(ctx, node, hold)
}

// checkHasPlannedNodes refuses to resume a roll with other nodes than those of its plan. The checks before a stop
// refuse them too, but a roll that is at its last node would end without them, and skip a new node.
func (g recipeCluster) checkHasPlannedNodes(id uint64, p *plans.Plan) error {
	if p.Options.Certificates != "" { // A renewal looks at all nodes again after its roll.
		return nil
	}

	var changes []string
	for _, node := range p.Expected() {
		if _, isInRecipe := g.target.Nodes[node]; !isInRecipe {
			changes = append(changes, "node "+node+" is gone")
		}
	}
	for _, node := range slices.Sorted(maps.Keys(g.target.Nodes)) {
		if !slices.Contains(p.Expected(), node) {
			changes = append(changes, "node "+node+" is new")
		}
	}
	if len(changes) == 0 {
		return nil
	}

	err := fmt.Errorf("the recipe has other nodes than the plan of roll %d: %s", id, phrase.FirstFew(changes))
	return fault.WithHint(fault.WithCode(fault.Refused, err),
		"put the former nodes back into the recipe, and resume; or end the roll with `tidal roll abort`, and start a new one")
}

// StopCheckOf returns what `tidal roll --only NODE` would check with the defaults of a generic target. The column MAY STOP
// then cannot promise a stop that the plan refuses.
func StopCheckOf(t contexts.Target) monitor.StopCheck {
	return func(ctx context.Context, nodes *recipe.Cluster, v *clusterview.View, id string) []checks.Check {
		results, err := recipeCluster{Cluster: nodes, target: t}.checkStopOf(ctx, v, id)
		if err != nil {
			return []checks.Check{{Name: checks.View, Level: checks.Block, Detail: err.Error()}}
		}
		return results
	}
}

func (g recipeCluster) checkStopOf(ctx context.Context, v *clusterview.View, id string) ([]checks.Check, error) {
	if locked := g.CheckLock(ctx); len(locked) > 0 {
		return locked, nil
	}

	o, err := optionsOf(emptyRequest(g.target), g.target)
	if err != nil {
		return nil, err
	}
	o.Only = []string{id}

	results, err := g.CheckStops(ctx, v, o)
	if err != nil {
		return nil, err
	}

	node, _ := v.Node(id) // CheckStops has refused any other id.
	return append(results, preflight.CheckLogins(ctx, g.Cluster, &g.target.Settings, o, []clusterview.Node{*node})...), nil
}
