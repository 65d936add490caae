package system

import (
	"context"
	"net/http"
	"slices"
	"time"

	"tidal/roll/internal/facts"
	"tidal/roll/profile/systems"
	"tidal/roll/recipe/probed"
)

// Profile holds what tidal knows of a system before it has contacted a cluster.
type Profile struct {
	// Values are the defaults of a recipe's values. They may have placeholders, such as {host}.
	Values map[string]string
	// CheckValues refuses the values of a node if the profile cannot work with them.
	CheckValues func(values map[string]string) error
	// Quorum is the default of the recipe's key "quorum". 0 means more than half of the nodes.
	Quorum  int
	LagUnit string
	// Version rewrites a version in the form that State has, for example "150018" as "15.18". It may
	// be nil.
	Version func(text string) string

	// Handover tells the operator what happens to the leader. It continues the sentence "Node a leads,
	// so it stops only after".
	Handover string
	// Switchover tells the operator what clients feel of a switchover, in whole sentences.
	Switchover string
	// HasManyLeaders is set if several nodes lead at once, and each can hand over to any other.
	HasManyLeaders bool
	// HandoverIsPartial is set if a node may still lead after its handover, so that a roll must not wait
	// for that to end.
	HandoverIsPartial bool
	// HasGroups is set if State names the group of each node.
	HasGroups bool
	// SharesMachines is set if several nodes on one machine are a usual layout, which a roll may reboot.
	SharesMachines bool
	// Canary tells the operator what the canary does. It continues the sentence "A canary", and gets
	// the values of the first node.
	Canary      func(values map[string]string) string
	CanaryEvery time.Duration

	// PortSettings names the settings that open ports. Whoever accepts the change of one also accepts other ports.
	PortSettings []string

	// Open returns a cluster. It contacts no node.
	Open func(Recipe) Cluster
	// ReloadCertificates makes a node read its TLS files again. It is nil if the recipe needs a command
	// for that.
	ReloadCertificates func(ctx context.Context, recipe Recipe, node string) error
}

// Recipe is the operator's description of a cluster.
type Recipe struct {
	// Name is that of the cluster in the operator's file, for the commands in hints.
	Name  string
	Nodes []Node
	// HTTP has the recipe's TLS files, and uses no proxy.
	HTTP *http.Client
	// CA, Cert and Key are the paths of those files. Each may be empty.
	CA, Cert, Key string
	// Getenv reads the variables that hold passwords.
	Getenv func(name string) string
	// Timeout limits each query.
	Timeout time.Duration
	// MachineOf supplies the result of Machine. It is nil if tidal logs in to no machine.
	MachineOf func(node string) Machine
	// Tolerance supplies the result of AcceptsLoss. It may be nil.
	Tolerance facts.Tolerance
	// WatcherOfRoll supplies the result of Watcher. It may be nil, or return nil.
	WatcherOfRoll func() HandoverWatcher
	// Route is the address that the applications use. Its host is empty if the recipe names none.
	Route systems.Address
	// Poolers hold their clients during a handover. A recipe with poolers has a Route.
	Poolers []systems.Address
	// PoolerAt returns a pooler, and contacts nothing. password is that of machine.HoldTerms.User.
	PoolerAt func(address systems.Address, password string) Pooler
}

// AcceptsLoss reports whether the operator has accepted the loss of a fact for all nodes of the running roll. A
// successor need not have such a fact.
func (r *Recipe) AcceptsLoss(fact facts.Fact) bool {
	return r.Tolerance != nil && r.Tolerance(fact)
}

// Node is a node of a recipe.
type Node struct {
	ID string
	// Values holds the node's own keys and the cluster's values, with their placeholders filled.
	Values map[string]string
}

// Node returns the node with that id. The roll asks only about nodes of the recipe.
func (r *Recipe) Node(id string) Node {
	at := slices.IndexFunc(r.Nodes, func(n Node) bool { return n.ID == id })
	return r.Nodes[at]
}

// Cluster is a running cluster of a system. Its methods are safe for concurrent use, and keep no
// connection open, so each call sees what a new client would see.
type Cluster interface {
	Observer

	// MayStop answers the question with yes if it returns no error, and with no if the error is a
	// *RefusalError. Any other error means that the answer is unknown. A yes holds only if the operator
	// accepts its effects.
	MayStop(ctx context.Context, q Question) (Effects, error)
	// CheckHandover tries the credentials that HandOver will need on the leader, and changes nothing.
	CheckHandover(ctx context.Context, leader string) error
	// HandOver moves the leadership away from a node, and does nothing if the node does not lead.
	HandOver(ctx context.Context, request HandoverRequest) error
	// Canary returns a new canary, which has written nothing yet.
	Canary() Canary
	// RollLock returns a new handle on the lock that keeps other operators out. Unlike the other methods, that may keep
	// connections open. holder is the result of NewHolder.
	RollLock(holder Claim) RollLock
}

// Observer is the part of a Cluster that describes its nodes.
type Observer interface {
	facts.Source

	// State looks at one node.
	State(ctx context.Context, node string) State
	// UnlistedMembers returns the members that the recipe lacks, sorted by their addresses. It fails if no node tells
	// that list.
	UnlistedMembers(ctx context.Context) ([]Member, error)
}

// OutdatedSource is implemented by a Cluster whose system tells that a node needs a restart.
type OutdatedSource interface {
	// Outdated returns why a node needs a restart, or "" if it needs none. procedure is set if the restart
	// of a roll would not help, and tells the operator what does.
	Outdated(ctx context.Context, node string) (why, procedure string, _ error)
	// NoticeTime returns how long a node may take to notice a change. Until then, it calls itself up to date.
	NoticeTime(ctx context.Context, node string) (time.Duration, error)
}

// Canary writes as a client does. Its methods are safe for concurrent use.
type Canary interface {
	// Attempt makes attempt number n, and remembers the write if the cluster has acknowledged it.
	Attempt(ctx context.Context, n uint64) error
	// LostWrites counts the acknowledged writes that the cluster no longer has.
	LostWrites(ctx context.Context) (uint64, error)
	// Begin is called once, before the first attempt. It contacts no node.
	Begin(start CanaryStart) error
	// Save returns what the canary needs in order to find its acknowledged writes from another process, and the losses
	// that it has found so far. The result is JSON of at most 2 KiB, and has no secret.
	Save() []byte
}

// CanaryStart tells a canary about the roll that it runs beside.
type CanaryStart struct {
	// Earlier is the result of Save in an earlier run of the roll, or nil. LostWrites then covers the writes of all runs.
	// If it can no longer look for earlier writes that no search has found, for example because their key has expired,
	// it returns an *UnknownError.
	Earlier []byte
	// Away lists the nodes that did not serve when the plan was made, whether the roll repairs or skips them. No
	// attempt goes to one of them while another node can take it.
	Away []string
}

// Member is a member of a cluster, as the system describes it.
type Member struct {
	// Name is the system's name for the member. It is empty if the system has none that a person would use.
	Name string
	// Host is empty if the system does not tell where the member is.
	Host string
	// Port is the port that `--node NAME=HOST:PORT` would need. It is empty if it is unknown.
	Port string
}

// State is the result of one look at a node. Each of its errors is a bad answer of the node, unless
// it is an *UnknownError.
type State struct {
	// Down is set if the node gives no usable answer. All other fields but IsOutsideQuorum are empty then.
	Down error
	// IsOutsideQuorum is set for a node that cannot stand in for another, such as a learner or a delayed replica.
	IsOutsideQuorum bool
	// Incarnation changes with each start of the node.
	Incarnation Reading[string]
	// NotReady is set unless the node does its job: a leader takes writes, and any other node replicates.
	NotReady error
	Version  string
	Leads    bool
	// HasNoSuccessor is set for a leader if the configuration lets no other member take over. A roll then does not
	// wait for a handover. MayStop still decides whether the node may restart in place.
	HasNoSuccessor bool
	// Role is the system's own word for what the node is, such as "sync standby".
	Role string
	// Group names the nodes that hold the same data, such as a shard.
	Group string
	Lag   Reading[uint64]
	// HasNoLag is set if the node replicates nothing, or has no figure for that.
	HasNoLag bool
	// NodesNeeded is the number of nodes of this node's group that must serve, so that the cluster takes writes after any
	// of them fails. It is 0 if the node cannot tell. A profile whose quorum is the majority does not set it.
	NodesNeeded int
	// Database is nil unless the system limits the size of a node's data.
	Database *probed.Database

	// Alarm describes a fault that clients feel, although the node counts as ready.
	Alarm string
}

// Question asks whether some nodes may stop together now.
type Question struct {
	Nodes []string
	// Undrained lists those of Nodes that would stop without a further call of HandOver, so they must
	// not lead.
	Undrained []string
	// Excused lists nodes that may be away, because the operator has left them out of the roll.
	Excused []string
	// ServedInPlan lists those of Nodes that were ready when the plan was made. The restart of such a node is routine,
	// so it never gets an exception that is meant for a repair, such as the one for a lost quorum.
	ServedInPlan []string
	// Reboots is set if the machines of the nodes would restart too.
	Reboots bool
	// Patches is set if the machines' packages would be upgraded first.
	Patches bool
	// UpgradesTo is the version that the operator expects after the restart, or "".
	UpgradesTo string
	// VersionsInPlan has the version that each node ran when the plan was made.
	VersionsInPlan map[string]string
	// IsHandover is set if a profile asks itself, in order to choose a successor. The checks of the roll have passed then.
	IsHandover bool
	// DeliversCertificates is set if the nodes would stop in order to read new TLS files.
	DeliversCertificates bool
	// LogsIn is set if a roll or a plan asks, so that the profile may question the nodes' machines. Only the answer without
	// it can make a cluster count as degraded.
	LogsIn bool
	// IsLastLook is set if a roll has had all its stops, and asks only in order to find damage. No handover follows.
	IsLastLook bool
	// Switchover is set if Nodes would only hand over their leadership, and go on running.
	Switchover *Switchover
}

// IsSwitchover reports whether Nodes would only hand over their leadership.
func (q *Question) IsSwitchover() bool { return q.Switchover != nil }

// Stops reports whether the node is one of those that would stop.
func (q *Question) Stops(node string) bool { return slices.Contains(q.Nodes, node) }

// IsRoutine reports whether one of the nodes that would stop was ready when the plan was made.
func (q *Question) IsRoutine() bool { return len(q.ServedInPlan) > 0 }

// Excuses reports whether the node may be away.
func (q *Question) Excuses(node string) bool { return slices.Contains(q.Excused, node) }

// Reading is the result of one query.
type Reading[T any] struct {
	Value T
	Err   error
}

// Read turns the two results of a query into a Reading.
func Read[T any](value T, err error) Reading[T] { return Reading[T]{Value: value, Err: err} }

// Rank returns the place of a node in preferred. Nodes that it lacks come after all others.
func Rank(preferred []string, node string) int {
	if at := slices.Index(preferred, node); at >= 0 {
		return at
	}
	return len(preferred)
}

// InPlaceSubject is the subject of each InPlaceOutage.
const InPlaceSubject = "all writes"

// InPlaceOutage is the harm of restarting a leader that has no successor by its configuration.
func InPlaceOutage(node, remedy string) Harm {
	return Harm{Subject: InPlaceSubject, Detail: "would fail until " + node + " is back, because no other node can take over", Remedy: remedy}
}

// RepairHint takes the place of SkipHint if the cluster could not spare a second node, so that --skip would not help.
func RepairHint(node string) string { return "bring it back, or roll it alone with --only " + node }
