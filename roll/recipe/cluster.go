package recipe

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/singleflight"

	"tidal/node/api"
	"tidal/node/kit/fault"
	"tidal/roll"
	"tidal/roll/canary"
	"tidal/roll/clusterview"
	"tidal/roll/internal/facts"
	"tidal/roll/internal/inputs"
	"tidal/roll/internal/system"
	"tidal/roll/recipe/probed"
	"tidal/roll/remote"
)

const (
	drainRetry = 2 * time.Second // the pause after a failed drain command
	maxLabel   = 80              // the size limit of an incarnation or a group, in bytes
	maxVersion = 500             // the size limit of a version, in bytes
)

// errCountsNothing is the error that Requests returns, because generic nodes do not count their
// requests.
var errCountsNothing = errors.New("the nodes of another system count nothing")

// UnsupportedError is returned by View if the nodes run in a mode that the profile cannot judge, such
// as Valkey with Sentinel.
type UnsupportedError struct{ Why string }

// Error implements error.
func (e *UnsupportedError) Error() string { return e.Why }

// ExitCode implements fault.Coded.
func (*UnsupportedError) ExitCode() fault.Code { return fault.Config }

// Cluster implements roll.System and roll.Driver for another system, such as etcd, with the
// commands and probes of its Config. For example, Drain runs the configured drain command, and View
// runs the probes of every node.
//
// Such a system knows nothing of rolls, so Cluster itself remembers which nodes it has drained and
// restarted, and a drain lasts until Undrain. The system also cannot refuse an operator who has
// lost the roll, so Cluster calls Holds before it drains, restarts or undrains a node.
//
// Its methods are safe for concurrent use. No lock is held while a command or a probe runs.
type Cluster struct {
	Config *Config
	HTTP   *http.Client // for probes
	Env    []string     // NAME=VALUE, added to the environment of commands, probes and the canary
	// Holds returns an error unless h still holds the roll's lock. It is called before a node is
	// drained, restarted or undrained.
	Holds func(ctx context.Context, h roll.Hold) error
	// StopsWith returns the nodes that stop together with a node, and so must not take over from it. It
	// may be nil.
	StopsWith func(node string) []string

	memberLooks singleflight.Group // joins the concurrent looks at one node's ports between members

	inputMemory inputs.Memory

	// uses remembers what the applications could do on each process of a node.
	uses system.FactHistory
	// tolerates is nil unless a roll runs.
	tolerates atomic.Pointer[facts.Tolerance]
	// lockHolder is nil until a roll has called HoldLock.
	lockHolder atomic.Pointer[system.Claim]

	mu struct {
		sync.Mutex
		nodes   map[string]*nodeState
		viewed  bool
		system  system.Cluster         // the profile's side of the cluster, once it has been needed
		watcher system.HandoverWatcher // It is nil unless a roll runs.
		// plansReboots is set once a plan has reboots, for which tidal logs in to the machines whatever the recipe says.
		plansReboots bool
	}
}

// observed holds the last answers of a node.
type observed struct {
	incarnation string
	follows     bool // it does not lead
	ready       bool
	group       string

	memberCertificate memberCertificate
}

// nodeState records the steps taken on a node.
type nodeState struct {
	observed

	drained       bool
	drainedAs     string // the incarnation that was drained
	claimed       bool
	restarted     bool
	drainError    string    // error of the last drain command
	lastDrainAt   time.Time // when the last drain command ended
	drainFailures int       // how often the drain command has failed
	peer          *member   // the peer that was last selected for its commands
	// restartingUntil is the time until which an earlier operator's restart command may still be
	// running.
	restartingUntil time.Time
}

func (c *Cluster) stateLocked(id string) *nodeState {
	if c.mu.nodes == nil {
		c.mu.nodes = map[string]*nodeState{}
	}
	if c.mu.nodes[id] == nil {
		c.mu.nodes[id] = &nodeState{}
	}
	return c.mu.nodes[id]
}

// Begun records that an earlier operator has started the restart command of the given node. That
// command may still be running, so the node counts as draining for a while, and is not restarted
// again at once. This lasts for the command's timeout, or for half of stall if that is shorter.
func (c *Cluster) Begun(id string, stall time.Duration) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.stateLocked(id).restartingUntil = time.Now().Add(min(c.Config.limit, stall/2))
}

func (c *Config) member(id string) (*member, error) {
	for i := range c.members {
		if c.members[i].id == id {
			return &c.members[i], nil
		}
	}
	return nil, fmt.Errorf("there is no node %s in the configuration of cluster %s", id, c.Name)
}

// Capabilities implements roll.System.
func (c *Cluster) Capabilities() roll.Capabilities {
	capabilities := roll.Capabilities{
		DrainStops:        c.Config.drainStops,
		RunForNode:        c.RunForNode,
		TakeOver:          c.TakeOver,
		SwitchOver:        c.switchOver,
		WatchHandovers:    c.watchHandovers,
		AwaitStoreContact: c.AwaitStoreContact,
	}
	if c.Config.profile != nil {
		capabilities.Facts = nodeFacts{cluster: c}
		capabilities.Settings = c.settingsOf
		capabilities.UseTolerance = func(tolerates facts.Tolerance) { c.tolerates.Store(&tolerates) }
		capabilities.CheckDamage = c.checkDamage
	}
	return capabilities
}

// View implements roll.System by probing every node. It fails if none answers, since the
// fault is then probably local.
func (c *Cluster) View(ctx context.Context) (*clusterview.View, error) {
	cfg := c.Config
	if err := cfg.CheckSecrets(); err != nil {
		return nil, err
	}

	v := &clusterview.View{
		Kind:      clusterview.KindGeneric,
		Profile:   cfg.profileName,
		At:        time.Now(),
		Cluster:   cfg.Name,
		ClusterID: cfg.id,
		Canary:    cfg.canaryCommand(),
		Nodes:     make([]clusterview.Node, len(cfg.members)),
	}

	unsupported := make([]string, len(cfg.members))
	silences := make([]error, len(cfg.members))
	roll.AskEach(cfg.members, func(i int, _ member) {
		answers := c.lookAtNode(ctx, &cfg.members[i])
		v.Nodes[i] = answers.node
		unsupported[i] = answers.unsupportedMode()
		silences[i] = answers.failures[probed.Incarnation]
	})
	// Only a cancellation fails the view. After a deadline, the slow nodes count as silent instead.
	if errors.Is(ctx.Err(), context.Canceled) {
		return nil, context.Cause(ctx)
	}

	v.Quorum = cfg.quorumAmong(v.Nodes)
	c.remember(v.Nodes...)

	silent := 0
	for i := range v.Nodes {
		if v.Nodes[i].Silent != "" {
			silent++
		}
	}

	// A mode that the profile cannot judge makes the nodes look silent, and is the more useful error.
	if why := cmp.Or(unsupported...); silent == len(v.Nodes) && why != "" {
		return nil, &UnsupportedError{Why: why}
	}
	if silent == len(v.Nodes) {
		return nil, NewSilentError(silent, v.Nodes[0].Silent, silences[0])
	}
	return v, nil
}

// remember stores the readiness and the group of each node, which peerOf needs to select a peer.
func (c *Cluster) remember(nodes ...clusterview.Node) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.mu.viewed = true
	for i := range nodes {
		w := c.stateLocked(nodes[i].ID)
		w.ready = nodes[i].Ready()
		w.group = nodes[i].Group
	}
}

// run fills the placeholders of t from vars, runs the command, and returns its output.
func (c *Cluster) run(ctx context.Context, t Template, vars map[string]string, limit time.Duration, env ...string) (string, error) {
	argv := t.argv(vars)
	if t.shell {
		argv[len(argv)-1] = remote.Update(argv[len(argv)-1])
	}

	process := remote.Process{
		Argv:        argv,
		Limit:       limit,
		Env:         slices.Concat(c.Env, env),
		Input:       t.input,
		StdoutKept:  t.stdoutKept,
		Secrets:     remote.Secrets(c.Config.secrets).WithThoseOfEnvironment(),
		MayStopNode: t.mayStopNode,
	}
	out, err := process.Run(ctx)
	if failed, ok := errors.AsType[*remote.CommandError](err); ok {
		failed.Command = t.verbatim(vars)
	}
	return out, err
}

// command runs t with a node's values, vars. The command runs on even if ctx is cancelled, for
// example by a takeover of the roll, because interrupting it could leave the node stopped.
func (c *Cluster) command(ctx context.Context, t Template, vars map[string]string, h roll.Hold) error {
	ctx = context.WithoutCancel(ctx)
	env, err := c.findVariables(ctx, t, vars)
	if err != nil {
		return err
	}
	env = append(env, "TIDAL_NODE="+vars["node"], fmt.Sprintf("TIDAL_ROLL=%d", h.Roll), fmt.Sprintf("TIDAL_EPOCH=%d", h.Epoch))
	t.mayStopNode = true
	_, err = c.run(ctx, t, vars, c.Config.limit, env...)
	return err
}

// commandWithPeer runs the command t for node m. If t has a placeholder such as {peer.host}, it
// selects a peer first.
func (c *Cluster) commandWithPeer(ctx context.Context, t Template, m *member, h roll.Hold) error {
	vars, err := c.valuesFor(ctx, m, t.texts()...)
	if err != nil {
		return err
	}
	return c.command(ctx, t, vars, h)
}

// failureText returns a short description of the error of a command.
func failureText(err error) string {
	if failed, ok := errors.AsType[*remote.CommandError](err); ok {
		return withoutTimesAndIDs(shortened(failed.Exit()))
	}
	return err.Error()
}

// Drain implements roll.System. Each call runs the drain command, until the command has succeeded once. From then on,
// each call runs the probe "drained". The node stays drained until Undrain. If the drain command ends the node's process,
// Drain runs only the handover of a profile, and leaves that command to Restart.
func (c *Cluster) Drain(ctx context.Context, id string, h roll.Hold) (int, error) {
	m, err := c.Config.member(id)
	if err != nil {
		return 0, err
	}

	// The state is copied, because no lock may be held while a command runs. A claimed node is no peer for other
	// drains.
	c.mu.Lock()
	state := c.stateLocked(id)
	state.claimed = true
	drained := state.drained || (c.Config.drain.empty() && !c.Config.handsOver)
	incarnation := state.incarnation
	failed := state.drainError
	lastDrainAt := state.lastDrainAt
	c.mu.Unlock()

	if c.Config.drainStops && !c.Config.handsOver {
		return 0, nil
	}

	if !drained {
		// The runner calls Drain at every poll, which is too often to repeat a command that fails.
		if failed != "" && time.Since(lastDrainAt) < drainRetry {
			return 0, &roll.NotYetError{How: failed}
		}
		if err = c.Holds(ctx, h); err != nil {
			return 0, err
		}
		if err = c.drainAndRemember(ctx, m, h, incarnation); err != nil {
			return 0, err
		}
	}

	if c.Config.drained.empty() || c.Config.drainStops {
		return 0, nil
	}
	if err = c.probeWithPeer(ctx, c.Config.drained, m); err != nil {
		return 0, &roll.NotYetError{How: "it is not drained: " + err.Error()}
	}
	return 0, nil
}

// drainAndRemember makes one attempt at the drain of a node's incarnation. Its error is a *roll.NotYetError if a later
// attempt may succeed.
func (c *Cluster) drainAndRemember(ctx context.Context, m *member, h roll.Hold, incarnation string) error {
	err := c.runDrain(ctx, m, h)

	c.mu.Lock()
	defer c.mu.Unlock()

	state := c.stateLocked(m.id)
	state.drained = err == nil
	state.drainedAs = incarnation
	state.drainError = ""
	state.lastDrainAt = time.Now()
	if err == nil {
		return nil
	}

	state.drainError = "its drain failed: " + failureText(err)
	state.drainFailures++
	if _, isFinal := errors.AsType[*roll.TroubleError](err); isFinal {
		return err
	}

	return &roll.NotYetError{How: state.drainError}
}

// runDrain runs the drain command of the recipe, or else the handover of its profile.
func (c *Cluster) runDrain(ctx context.Context, m *member, h roll.Hold) error {
	if c.Config.handsOver {
		return c.handOver(ctx, c.handoverFrom(m))
	}
	return c.commandWithPeer(ctx, c.Config.drain, m, h)
}

// Undrain implements roll.System.
func (c *Cluster) Undrain(ctx context.Context, id string, h roll.Hold) error {
	m, err := c.Config.member(id)
	if err != nil {
		return err
	}

	if !c.Config.undrain.empty() {
		err = c.Holds(ctx, h)
		if api.CodeOf(err) == api.CodeStaleEpoch {
			return err
		}
		if err != nil {
			return &roll.NotYetError{How: "the journal cannot confirm the roll's lock: " + err.Error()}
		}
		if err = c.commandWithPeer(ctx, c.Config.undrain, m, h); err != nil {
			return &roll.NotYetError{How: "its undrain failed: " + failureText(err)}
		}
	}

	// The drain is forgotten. That the node has restarted is kept, because such a node is preferred as a peer.
	c.mu.Lock()
	defer c.mu.Unlock()
	w := c.stateLocked(id)
	*w = nodeState{observed: w.observed, restarted: w.restarted}
	return nil
}

// Routes implements roll.System. It returns no nodes, because a roll cannot see where a generic
// cluster routes its requests.
func (c *Cluster) Routes(context.Context, string) ([]string, error) { return nil, nil }

// Requests implements roll.System.
func (c *Cluster) Requests(context.Context, string) (api.RequestReport, error) {
	return api.RequestReport{}, errCountsNothing
}

// Canary returns the configured canary, or nil.
func (c *Cluster) Canary() *canary.Canary {
	cfg := c.Config
	if cfg.canary.empty() {
		return nil
	}
	if cfg.canary.builtIn {
		return c.builtInCanary()
	}
	return &canary.Canary{Every: cfg.every, Around: cfg.canaryAround, Route: c.routeCanary(), Attempt: func(ctx context.Context, n uint64) string {
		_, err := c.run(ctx, cfg.canary, cfg.attempt(strconv.FormatUint(n, 10)), cfg.canaryLimit)
		if err == nil {
			return ""
		}
		return failureText(err)
	}}
}

// AwaitStoreContact waits for evidence that a leader still reaches the store that has its lock, as Patroni's
// leader must reach etcd. It returns false at once if the recipe's profile knows no such store. The text of
// the error continues a sentence that begins with the node.
func (c *Cluster) AwaitStoreContact(ctx context.Context, leader string) (hasStore bool, _ error) {
	if _, err := c.Config.member(leader); err != nil || c.Config.profile == nil {
		return false, err
	}
	client, hasStore := c.builtIn().(system.StoreClient)
	if !hasStore {
		return false, nil
	}
	return true, c.profileError(client.AwaitStoreContact(ctx, leader))
}
