package roll

import (
	"context"
	"time"

	"tidal/node/api"
	"tidal/roll/canary"
	"tidal/roll/internal/facts"
	"tidal/roll/internal/system"
)

// System is all that a roll knows of the cluster that it restarts. Package store implements it for tidal's nodes, and
// package recipe for other systems.
//
// The Kind in its views decides which checks run,
// whether the claim on a drain expires, and whether the nodes count their requests. Its methods are
// safe for concurrent use, and return within seconds.
type System interface {
	// View returns the state of the cluster, confirmed by a quorum after the call began.
	View(ctx context.Context) (*View, error)
	// Drain tells node to hand over its tables, and returns how many it still owns. The call claims
	// the drain for h, or renews that claim. In a tidal cluster, the drain ends unless the claim is
	// renewed within half a minute.
	Drain(ctx context.Context, node string, h Hold) (owned int, err error)
	// Undrain releases the claim that Drain has made on node, which ends the drain.
	Undrain(ctx context.Context, node string, h Hold) error
	// Routes returns the peers that still take node for the owner of a table, and so forward
	// requests to it.
	Routes(ctx context.Context, node string) ([]string, error)
	// Requests returns a node's request counts.
	Requests(ctx context.Context, node string) (api.RequestReport, error)
	// Capabilities says what else the cluster can do. It contacts no node.
	Capabilities() Capabilities
}

// Capabilities holds what only some clusters can do. Each field may be zero.
type Capabilities struct {
	// ViewWithoutLinks is set if View probes the links between the nodes. That costs one call for each pair of nodes,
	// and is needed only to decide whether a node may stop.
	ViewWithoutLinks func(ctx context.Context) (*View, error)

	// Running returns the hash of a node's running binary, for a plan with Options.Binary.
	Running func(ctx context.Context, node string) (sha256 string, err error)
	// Programs lists a node's binaries. If Programs is set, the nodes of an upgrade run
	// Options.Binary on trial, which means that they keep their old binary installed until the roll
	// ends.
	Programs func(ctx context.Context, node string) (api.Programs, error)

	// DrainStops is set if a drain ends the node's process. A resumed roll then restarts a node that
	// is silent after its drain.
	DrainStops bool
	// RunForNode runs the command of Options.If for a node. If RunForNode is nil, the runner runs
	// the command in a shell, with the same placeholders as Exec.
	RunForNode func(ctx context.Context, node, command string, limit time.Duration) (stdout string, _ error)
	// IncarnationSource is set if the incarnations come from a recipe, which the operator may edit between two runs. It
	// returns the values that say where a node is, such as its host and its port. It also returns the probe of its
	// incarnation as a plan lists it, or "" for the probe of a built-in profile.
	IncarnationSource func(node string) (address map[string]string, probe string)

	// TakeOver moves the leadership of a node's group to that node.
	TakeOver func(ctx context.Context, node string, h Hold) error
	// WatchHandovers lets the roll take part in the handovers of a built-in profile.
	WatchHandovers func(watcher system.HandoverWatcher)
	// AwaitStoreContact waits for evidence that a leader still reaches the other system that has its lock. It returns false
	// at once if there is no such system.
	AwaitStoreContact func(ctx context.Context, leader string) (hasStore bool, _ error)

	// Facts names what each node has, so that the roll can compare it before its stop and after its return.
	Facts facts.Source
	// UseTolerance tells the cluster which losses the operator has accepted. Such a loss is a difference between a leader
	// and its successor until the leader has restarted too.
	UseTolerance func(tolerates facts.Tolerance)
	// CheckDamage is the check "safe" without the outages and losses that a stop would cause, for the end of a roll.
	CheckDamage func(ctx context.Context, plan *Plan, nodes []Node) Check
}

// Procedure says how the nodes of a cluster are checked and restarted in one plan. Only the Driver is required.
type Procedure struct {
	Driver Driver
	// AroundReboot wraps the reboot of a node's machine. It prepares the node, for example by
	// stopping its process, and then calls reboot.
	AroundReboot func(ctx context.Context, n Node, h Hold, reboot func() error) error
	// Outdated tells whether a node is outdated. It answers ConditionOutdated, and is asked about every node
	// when the roll is done.
	Outdated func(ctx context.Context, node string) (Outdated, error)
	// Service restarts a node whose program or libraries a patch has replaced, if its machine needs no reboot.
	// If it is nil, such a node keeps running.
	Service Service
	// Canary counts failures for a cluster that counts no requests.
	Canary *canary.Canary
	// Safe is a further check, which asks the rolled system itself whether the nodes may stop now.
	Safe func(ctx context.Context, nodes []Node) Check
}

// Driver stops a node and starts it again.
type Driver interface {
	// Restart initiates the restart of a node. A nil error means only that it was attempted: the
	// runner reads the result from later views.
	Restart(ctx context.Context, n Node, h Hold) error
}

// Hooks are the operator's own steps around those of a roll.
type Hooks struct {
	// Before and After are optional hooks. Before is called before a node is drained, and After
	// once the node has settled. An error from either pauses the roll.
	Before, After func(ctx context.Context, node string) error
	// Undo is an optional hook that takes back what Before has done. It is called for a node on which the
	// roll gives up, when it pauses or is aborted.
	Undo func(ctx context.Context, node string) error
	// BeforeHandover and AfterHandover are optional hooks around the handover of a leader by a built-in profile. successor
	// is empty if there is no single one. AfterHandover also follows a failure, and isDone is then false.
	BeforeHandover func(ctx context.Context, node, successor string) error
	AfterHandover  func(ctx context.Context, node, successor string, isDone bool) error
}

// Operator connects a run with whoever has started it.
type Operator struct {
	// Say receives the events. Its calls are serialized.
	Say func(Event)
	// Stop is closed to request a pause at the next safe point.
	Stop <-chan struct{}
	// Unheard returns an error once the output of Say no longer reaches the operator, for example
	// because the terminal was closed. The roll then pauses. Unheard may be nil.
	Unheard func() error
}

// Journal stores the lock and the steps of rolls. *client.Client implements it.
type Journal interface {
	ChangeRoll(ctx context.Context, a api.RollAction, id uint64, c api.RollChange) (api.Roll, error)
}

// Hold identifies the roll and the operator behind a request to a node.
type Hold struct {
	Roll  uint64
	Epoch uint64
	By    string
}
