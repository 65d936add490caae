package operate

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"tidal/node/api"
	"tidal/node/kit/fault"
	"tidal/node/kit/files"
	"tidal/node/kit/phrase"
	"tidal/node/kit/poll"
	"tidal/node/kit/sleep"
	"tidal/node/rules/finding"
	"tidal/roll"
	"tidal/roll/await"
	"tidal/roll/checks"
	"tidal/roll/clusterview"
	"tidal/roll/impact"
	"tidal/roll/internal/inputs"
	"tidal/roll/kube"
	"tidal/roll/plans"
	"tidal/roll/preflight"
	"tidal/roll/recipe"
	"tidal/roll/reports"
	"tidal/roll/store"
)

// recheckPause is the pause after a failed check of a node's files. Each check starts a process on
// the node, so it should not be repeated quickly.
const recheckPause = 2 * time.Second

// storeCluster implements cluster for tidal nodes.
type storeCluster struct {
	*store.Cluster

	notes phrase.Notes
	env   func(name string) (value string, isSet bool)

	inputMemory *inputs.Memory
}

func (storeCluster) fitOptions(request Request, o plans.Options) (plans.Options, error) {
	if o.AllowConfigChange && o.Driver == plans.DriverInPlace {
		err := fault.Usagef("%s: --allow-config-change needs a driver that stops the node, because a restart in place keeps its data directory and its port", request.Origin)
		return o, fault.WithHint(err, "add --driver exec --command systemd-ssh, or --driver manual")
	}
	return o, nil
}

func (t storeCluster) binaries(string) (*store.Cluster, error) { return t.Cluster, nil }

// checkResume refuses the command of a roll that began on nodes which are too old. Its stored plan may not say that the
// command is a preset, so a reboot would lack its checks.
func (storeCluster) checkResume(id uint64, p *plans.Plan) error {
	if p.Options.Command == "" || p.Options.Preset != "" {
		return nil
	}

	for _, node := range p.Nodes {
		if api.IsTooOld(node.Version) {
			err := fmt.Errorf("roll %d began when node %s ran %s, so this release cannot tell what its command does", id, node.Node, node.Version)
			return fault.WithHint(fault.WithCode(fault.Refused, err), "end it with `tidal roll abort`, and begin a new roll")
		}
	}
	return nil
}

func (t storeCluster) plan(ctx context.Context, v *clusterview.View, o plans.Options, b *store.Binary) (*plans.Plan, error) {
	// Only an upgrade needs to know which binaries the nodes have.
	isUpgrade := o.Binary != "" || o.Version != ""
	var binaries map[string]api.Programs
	var problems map[string]error
	if isUpgrade {
		binaries, problems = t.Ask(ctx, v)
	}

	p, err := planBinaries(v, o, binaries)
	if err != nil {
		return nil, err
	}

	if isUpgrade {
		p.Checks = append(p.Checks, store.CheckBinary(p, b, binaries, problems))
	}
	if o.Binary != "" {
		p.Checks = append(p.Checks, checkTrial(ctx, t.Client, p, v, binaries))
	}

	switch o.Driver {
	case plans.DriverExec:
		p.Checks = append(p.Checks, preflight.CheckKillTime(ctx, t.execDriver(&o), p.Pick(v)))
		p.Checks = append(p.Checks, preflight.CheckUnit(ctx, t.execDriver(&o), p.Pick(v))...)
	case plans.DriverKubernetes:
		p.Checks = append(p.Checks, kube.NewDriver(t.Cluster, t.env).CheckPods(ctx, p.Pick(v)))
	}

	p.Checks = append(p.Checks, impact.CheckStart(ctx, t.Cluster, p.Pick(v), o))
	return p, nil
}

func (t storeCluster) execDriver(o *plans.Options) *roll.Exec {
	return &roll.Exec{Command: o.Command, Preset: o.Preset, Cluster: t.Cluster, Limit: o.Limit()}
}

// stage uploads b to the plan's nodes, has them check it, and stores its version in the plan.
func (t storeCluster) stage(ctx context.Context, p *plans.Plan, b *store.Binary) error {
	if p.Options.Binary == "" {
		return nil
	}

	var release api.Release
	err := t.Stage(ctx, p.Rolled(), p.Options.Binary, b, func(s store.Staged) {
		release = s.Release
		t.notes.Notef("node %s: %s", s.Node, stagedText(s))
	})
	if err != nil {
		return fault.WithCode(fault.Refused, fmt.Errorf("no node was stopped: %w", err))
	}
	if want := p.Options.Version; want != "" && want != release.Version {
		return fault.WithCode(fault.Refused, fmt.Errorf("no node was stopped: the binary is %s, but --upgrade-to is %s", release.Version, want))
	}

	p.Options.Version = release.Version
	return Refusal(p)
}

func stagedText(s store.Staged) string {
	if s.Sent {
		return s.Version + " was sent, and passed the check"
	}
	return s.Version + " is already present, and passed the check"
}

func (t storeCluster) prepare(r *roll.Runner, tell func(string)) {
	o := &r.Plan.Options
	t.Binary = o.Binary
	t.Targets = o.Targets
	r.Outdated = func(ctx context.Context, node string) (reports.Outdated, error) {
		return t.outdated(ctx, node, o.Binary != "")
	}
	if o.Reboots() {
		r.Service = tidalService{t.execDriver(&plans.Options{Command: roll.Preset(plans.PresetSystemd), Stall: o.Stall})}
	}

	switch o.Driver {
	case plans.DriverExec:
		r.Driver = t.execDriver(o)
	case plans.DriverKubernetes:
		r.Driver = kube.NewDriver(t.Cluster, t.env)
	case plans.DriverManual:
		r.Driver = &roll.Manual{Tell: tell}
	default:
		r.Driver = t.Cluster
		return // A node that restarts in place checks its configuration files itself.
	}
	t.checkFilesBeforeEachStop(r)
}

// checkFilesBeforeEachStop makes the runner repeat the check "config" for each node, both before
// and after the node's --hook-before. The hook may deliver the node's files, so faulty files are
// tolerated until it has run, but not afterwards.
func (t storeCluster) checkFilesBeforeEachStop(r *roll.Runner) {
	var nodesAfterHook sync.Map
	if runHook := r.Before; runHook != nil {
		r.Before = func(ctx context.Context, node string) error {
			nodesAfterHook.Store(node, true)
			return runHook(ctx, node)
		}
	}
	r.Safe = func(ctx context.Context, nodes []clusterview.Node) checks.Check {
		options := r.Plan.Options
		if _, hookHasRun := nodesAfterHook.Load(nodes[0].ID); hookHasRun {
			options.HookBefore = ""
		}
		c := impact.CheckStart(ctx, t.Cluster, nodes, options)
		if c.Level == checks.Block {
			sleep.For(ctx, recheckPause)
		}
		return c
	}
}

// nextStep returns the advice to finalize or roll back, if the upgrade has made a higher feature
// level possible. Otherwise it returns "".
func (t storeCluster) nextStep(ctx context.Context, p *plans.Plan) string {
	if p.Options.Binary == "" {
		return ""
	}
	l, err := t.Client.Level(ctx)
	if err != nil || l.Possible <= l.Level {
		return ""
	}
	levels := fmt.Sprintf("the cluster uses feature level %d, and every member supports %d: ", l.Level, l.Possible)

	// The roll has seen the installed binaries only of the nodes that it has restarted.
	if len(p.Rolled()) < len(p.Nodes) && !t.mayFinalize(ctx) {
		return levels + "`tidal status` shows what needs attention before the level can be raised"
	}
	advice := levels + "`tidal cluster finalize` raises the level"
	gotAnotherBinary := func(n plans.Planned) bool { return n.Skip == "" && n.Binary != p.Options.Binary }
	if !p.Options.Back && slices.ContainsFunc(p.Nodes, gotAnotherBinary) {
		advice += ", `tidal roll rollback` undoes the upgrade"
	}
	return advice
}

// mayFinalize reports whether no finding stands in the way of a higher feature level.
func (t storeCluster) mayFinalize(ctx context.Context) bool {
	if await.NoTrial(ctx, t.Client) != nil {
		return false
	}
	overview, err := t.Client.Overview(ctx, api.TableQuery{})
	return err == nil && !slices.ContainsFunc(overview.Findings(), func(f api.Finding) bool { return finding.HoldsUpFinalize(f.Kind) })
}

func (storeCluster) claims() claimRules {
	return claimRules{
		expire:        true,
		undrainFailed: "the claim on node %s was not released, and will expire: %v",
		afterUnlock:   fmt.Sprintf("its claims expire within %s", api.DefaultClaim),
	}
}

// CheckNoOtherRoll implements sharedLock.
func (storeCluster) CheckNoOtherRoll(context.Context, func(string)) error { return nil }

// HoldLock implements sharedLock.
func (storeCluster) HoldLock(context.Context, *roll.Runner, func(string)) (release func()) {
	return func() {}
}

// HeldLock implements sharedLock.
func (storeCluster) HeldLock() *recipe.HeldLock { return nil }

// earlierLosses returns none, because rolls look for such losses only in other systems.
func (storeCluster) earlierLosses(context.Context, roll.History) ([]roll.EarlierLoss, error) {
	return nil, nil
}

// checkBystanders finds nothing, because a tidal cluster lists all its members itself.
func (storeCluster) checkBystanders(context.Context, []clusterview.Node) []checks.Check { return nil }

// tidalService implements roll.Service for the unit that tidal's package installs.
type tidalService struct{ *roll.Exec }

func (tidalService) Unit(string) string { return "tidal" }

// outdated tells whether the file or the installed binary of a tidal node differs from what it runs.
// isUpgrade leaves the binary out, because a node installs that of an upgrade only after the roll.
func (t storeCluster) outdated(ctx context.Context, node string, isUpgrade bool) (reports.Outdated, error) {
	ctx, cancel := context.WithTimeout(ctx, 2*poll.AnswerTime)
	defer cancel()

	address, err := t.addressOf(ctx, node)
	if err != nil {
		return reports.Outdated{}, err
	}
	local, err := t.Client.LocalStatus(ctx, address)
	switch {
	case err != nil:
		return reports.Outdated{}, err
	case local.ConfigProblem != "":
		return reports.Outdated{}, fmt.Errorf("its file is unusable: %s", local.ConfigProblem)
	case len(local.ConfigChanged) > 0:
		return reports.Outdated{Why: "its file differs from its running configuration in " + strings.Join(local.ConfigChanged, ", ")}, nil
	case isUpgrade || local.OnTrial:
		return reports.Outdated{}, nil
	}

	// The status may lack the result of the node's check of its installed binary, so the node is then asked for it.
	next := local.NextStart
	if next == nil || next.Pending {
		checked, checkErr := impact.NextStart(ctx, t.Client, address)
		if checkErr != nil {
			return reports.Outdated{}, checkErr
		}
		next = &checked
	}
	if next.Problem != "" {
		return reports.Outdated{}, fmt.Errorf("its installed binary is unusable: %s", next.Problem)
	}
	if next.Differs {
		return reports.Outdated{Why: "it runs another binary than the one that is installed at " + next.Path}, nil
	}
	return reports.Outdated{}, nil
}

func (t storeCluster) addressOf(ctx context.Context, node string) (string, error) {
	status, err := t.Client.Status(ctx)
	if err != nil {
		return "", err
	}
	for _, member := range status.Members {
		if member.Node == node && member.Lease != nil {
			return member.Lease.Address, nil
		}
	}
	return "", fmt.Errorf("node %s has no lease", node)
}

// ReadBinary reads the file of a new release.
func ReadBinary(ctx context.Context, path string) (*store.Binary, error) {
	return files.Interruptible(ctx, func() (*store.Binary, error) {
		b, err := store.ReadBinary(path)
		return b, fault.WithHint(fault.WithCode(fault.Config, err), "--binary takes the tidal executable of the new release")
	})
}

// requestedBinary reads the binary that a request names, and stores its hash in the options. It
// returns nil if the request names none.
func requestedBinary(ctx context.Context, request Request, o *plans.Options) (*store.Binary, error) {
	if request.binaryFile() == "" {
		return nil, nil
	}
	if o.Driver != plans.DriverInPlace {
		return nil, fault.WithHint(fault.Usagef("%s: --binary goes with --driver inplace, and not with %s", request.Origin, o.Driver),
			"install the new binary on every node, and roll with --upgrade-to")
	}
	b, err := ReadBinary(ctx, request.binaryFile())
	if err != nil {
		return nil, err
	}
	o.Binary = b.SHA256
	return b, nil
}

// Stage uploads a binary to every node and has it checked there, without a restart.
func (w *Session) Stage(ctx context.Context, b *store.Binary) ([]store.Staged, error) {
	nodes, err := w.cluster.binaries(w.Command)
	if err != nil {
		return nil, err
	}
	w.announce()
	v, err := w.cluster.View(ctx)
	if err != nil {
		return nil, fmt.Errorf("get the state of the cluster: %w", err)
	}
	var all []store.Staged
	if err = nodes.Stage(ctx, v.IDs(), b.SHA256, b, func(s store.Staged) { all = append(all, s) }); err != nil {
		return nil, fault.WithCode(fault.Refused, err)
	}
	slices.SortFunc(all, func(x, y store.Staged) int { return strings.Compare(x.Node, y.Node) })
	return all, nil
}
