package roll

import (
	"context"
	"fmt"
	"time"

	"golang.org/x/sync/errgroup"

	"tidal/node/api"
	"tidal/node/kit/plural"
	"tidal/roll/canary"
	"tidal/roll/checks"
	"tidal/roll/clusterview"
	"tidal/roll/internal/facts"
	"tidal/roll/internal/system"
	"tidal/roll/plans"
	"tidal/roll/reports"
)

// System is all that a roll knows of the cluster that it restarts. Package store implements it for tidal's nodes, and
// package recipe for other systems.
//
// The Kind in its views decides which checks run, whether the claim on a drain expires, and whether the nodes count
// their requests. Its methods are safe for concurrent use, and return within seconds.
type System interface {
	// View returns the state of the cluster, confirmed by a quorum after the call began.
	View(ctx context.Context) (*clusterview.View, error)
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
	ViewWithoutLinks func(ctx context.Context) (*clusterview.View, error)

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
	// SwitchOver moves the leadership from a node that goes on running to a successor, or to any if that is empty. It does
	// nothing unless the node leads.
	SwitchOver func(ctx context.Context, leader, successor string, h Hold) error
	// WatchHandovers lets the roll take part in the handovers of a built-in profile.
	WatchHandovers func(watcher system.HandoverWatcher)
	// AwaitStoreContact waits for evidence that a leader still reaches the other system that has its lock. It returns false
	// at once if there is no such system.
	AwaitStoreContact func(ctx context.Context, leader string) (hasStore bool, _ error)

	// Facts names what each node has, so that the roll can compare it before its stop and after its return.
	Facts facts.Source
	// Settings reads all settings of a node, which the roll compares too.
	Settings func(ctx context.Context, node string) []facts.Page
	// UseTolerance tells the cluster which losses the operator has accepted. A leader that has not restarted yet still has
	// what its successor has lost, and that difference must not block the handover.
	UseTolerance func(tolerates facts.Tolerance)
	// CheckDamage is the check "safe" without the outages and losses that a stop would cause, for the end of a roll.
	CheckDamage func(ctx context.Context, plan *plans.Plan, nodes []clusterview.Node) checks.Check
}

// Procedure says how the nodes of a cluster are checked and restarted in one plan. Only the Driver is required.
type Procedure struct {
	Driver Driver
	// AroundReboot wraps the reboot of a node's machine. It prepares the node, for example by
	// stopping its process, and then calls reboot.
	AroundReboot func(ctx context.Context, n clusterview.Node, h Hold, reboot func() error) error
	// Outdated tells whether a node is outdated. It answers plans.ConditionOutdated, and is asked about every node
	// when the roll is done.
	Outdated func(ctx context.Context, node string) (reports.Outdated, error)
	// Service restarts a node whose program or libraries a patch has replaced, if its machine needs no reboot.
	// If it is nil, such a node keeps running.
	Service Service
	// Canary counts failures for a cluster that counts no requests.
	Canary *canary.Canary
	// Safe is a further check, which asks the rolled system itself whether the nodes may stop now.
	Safe func(ctx context.Context, nodes []clusterview.Node) checks.Check
	// CheckChanges returns a check that blocks if the restart of a node would load a change that the plan does not accept.
	CheckChanges func(ctx context.Context, n clusterview.Node) []checks.Check
}

// Driver stops a node and starts it again.
type Driver interface {
	// Restart initiates the restart of a node. A nil error means only that it was attempted: the
	// runner reads the result from later views.
	Restart(ctx context.Context, n clusterview.Node, h Hold) error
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

// Event is a progress message of a roll.
type Event struct {
	Event string    `json:"event"` // "state", "wait" or "note"
	Roll  uint64    `json:"roll"`
	Time  time.Time `json:"time"`
	Node  string    `json:"node,omitempty"`
	State State     `json:"state,omitempty"`
	Note  string    `json:"note,omitempty"`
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

// Limits for querying the nodes.
const (
	// QueryConcurrency is the number of nodes or machines that are asked at once.
	QueryConcurrency = 10
	// NodeTimeout limits one query of a tidal node.
	NodeTimeout = 3 * time.Second
)

// AskEach calls ask for all items, up to QueryConcurrency at once, and waits until every call has returned.
func AskEach[T any](items []T, ask func(index int, item T)) {
	var queries errgroup.Group
	queries.SetLimit(QueryConcurrency)
	for index, item := range items {
		queries.Go(func() error {
			ask(index, item)
			return nil
		})
	}
	_ = queries.Wait() // The functions return no errors.
}

// clusterTraits holds everything that the runner does differently for tidal clusters and for generic ones. A System
// selects its traits with View.Kind. The plan stores that kind, so that a resumed roll has the same traits.
type clusterTraits struct {
	// claimsExpire is set if a drain ends by itself unless it is renewed. Otherwise only Undrain
	// ends it.
	claimsExpire bool
	// countsRequests is set if the nodes count their requests, so that System.Requests works.
	countsRequests bool

	// The remaining fields are the messages that describe a node's steps.
	drainNote      func(owned int) string
	handOverStatus func(owned int, leads bool) string
	peersAckedNote string
	ownersBackNote string
	notLevelHint   string
	oldIncarnation string // a format that takes the incarnation and the node's state
	undrainFailed  string // a format that takes the error
}

// traitsOf returns the traits of a plan's cluster.
func traitsOf(plan *plans.Plan) clusterTraits {
	if plan.Kind == clusterview.KindGeneric {
		return genericTraits()
	}
	return tidalTraits()
}

func tidalTraits() clusterTraits {
	return clusterTraits{
		claimsExpire:   true,
		countsRequests: true,
		drainNote:      func(owned int) string { return "it owns " + plural.Count(owned, "table") },
		handOverStatus: func(owned int, leads bool) string {
			return fmt.Sprintf("it owns %s, and leads the metadata: %t", plural.Count(owned, "table"), leads)
		},
		notLevelHint:   "the node's /health shows the cause, and `tidal wait caught-up` waits until it has caught up; then `tidal roll resume`",
		oldIncarnation: "its peers still see boot id %s, %s",
		undrainFailed:  "its claim could not be released, and will expire: %v",
	}
}

func genericTraits() clusterTraits {
	return clusterTraits{
		drainNote: func(int) string { return "" },
		handOverStatus: func(int, bool) string {
			return "its drain is done, but it still leads, or its leader probe gets no answer"
		},
		peersAckedNote: "not checked: requests still routed to the node",
		ownersBackNote: "not checked: the return of its leadership",
		notLevelHint:   "the node's log shows the cause, or it needs longer than --stall to catch up; once `tidal status` shows it serving: `tidal roll resume`",
		oldIncarnation: "its boot id is still %s, %s",
		undrainFailed:  "it could not be undrained, and stays drained: %v",
	}
}
