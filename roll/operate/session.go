package operate

import (
	"context"

	"tidal/node/api"
	"tidal/node/client"
	"tidal/node/kit/phrase"
	"tidal/pki"
	"tidal/roll"
	"tidal/roll/checks"
	"tidal/roll/clusterview"
	"tidal/roll/contexts"
	"tidal/roll/internal/inputs"
	"tidal/roll/plans"
	"tidal/roll/recipe"
	"tidal/roll/reports"
	"tidal/roll/store"
)

// Display is the operator's side of a session. It shows what the session does, and asks for consent.
type Display interface {
	phrase.Notes
	Confirmer
	// ShowPlan shows the plan of a roll that is about to begin, and ShowPreview that of a dry run.
	ShowPlan(p *plans.Plan) error
	ShowPreview(p *plans.Plan) error
	// NotBegun shows that a roll has not started, and returns the cause. That is nil if there was nothing to do.
	NotBegun(cause error) error
	// Follow shows one run of a roll, until end is called.
	Follow() (_ Progress, end func())
}

// Confirmer asks the operator for consent.
type Confirmer interface {
	// ConfirmPlan fails unless the operator agrees to a plan.
	ConfirmPlan(p *plans.Plan) error
	// Confirm fails unless the operator agrees to a change by typing a word.
	Confirm(what, word string) error
}

// Progress shows one run of a roll. Its methods are safe for concurrent use.
type Progress interface {
	// Event shows a step, a wait or a note of the runner.
	Event(e roll.Event)
	// Message shows a line between the events.
	Message(text string)
	// Unheard returns an error once the output no longer reaches the operator.
	Unheard() error
	// Finish shows the result of the run. report is nil only if the run has failed before it had one.
	Finish(p *plans.Plan, report *reports.Report, isDone bool) error
}

// Caller is what a session needs from the command that opens it.
type Caller struct {
	Display  Display
	Selector contexts.Selector
	// Command is the command's name, such as "tidal roll", with which usage errors begin.
	Command string
	// CommandLine has the words of a `tidal roll` to which the operator can add flags. It is empty for other commands.
	CommandLine []string
	// AsksPerson is set if a person at a terminal will answer Display.ConfirmPlan.
	AsksPerson bool
	// OwnProgram is the path by which this process starts itself as a guard. If it is empty, commands have no guard.
	OwnProgram string
	// NoteSlow reports a request that is still being retried. It may be nil.
	NoteSlow func(reason string)
	// NewDelivery makes the change for a plan with Options.Certificates.
	NewDelivery func(ctx context.Context, cluster *recipe.Cluster, client pki.Files, p *plans.Plan, h roll.Hold) (roll.Change, error)
}

// Session holds the cluster and the journal that a command has opened. A roll makes a plan, takes the
// roll's lock with begin, and hands the plan to a roll.Runner with run. The interfaces cluster and
// Journal hide the differences between tidal and other systems.
type Session struct {
	Caller

	Target  contexts.Target
	Journal Journal
	// Recipe serves what only another system has, such as poolers or a delivery of certificates. It is nil for tidal's nodes.
	Recipe *recipe.Cluster

	cluster  cluster
	title    string // the cluster's name, as announce prints it
	operator string // the name of this process in the journal
	// acceptsLoss is set for a resume with --accept-loss.
	acceptsLoss bool
}

// Open opens a session for the target t, which may be a tidal cluster or another system. The caller closes its journal.
func Open(caller Caller, t contexts.Target) (*Session, error) {
	if !t.IsGeneric() {
		cl, err := t.ConnectWith(client.Options{Slow: caller.NoteSlow})
		if err != nil {
			return nil, err
		}
		return OpenWithClient(caller, t, cl), nil
	}

	nodes, journal, err := contexts.OpenRecipe(caller.Selector, t)
	if err != nil {
		return nil, err
	}
	return &Session{
		Caller:   caller,
		Target:   t,
		Journal:  journal,
		Recipe:   nodes,
		cluster:  recipeCluster{Cluster: nodes, target: t},
		title:    t.String() + ", journal in " + journal.String(),
		operator: t.Operator(),
	}, nil
}

// OpenWithClient returns a session for a tidal cluster to which the caller is connected already.
func OpenWithClient(caller Caller, t contexts.Target, cl *client.Client) *Session {
	nodes := storeCluster{Cluster: &store.Cluster{Client: cl}, notes: caller.Display, env: caller.Selector.Env}
	nodes.inputMemory = &inputs.Memory{Folder: t.InputsFolder()}
	return &Session{Caller: caller, Target: t, Journal: cl, cluster: nodes, title: t.String(), operator: t.Operator()}
}

// announce prints the cluster that the command is about to change.
func (w *Session) announce() { w.Display.Notef("cluster %s", w.title) }

// cluster is the target of a roll: a storeCluster or a recipeCluster. Open chooses one, and the commands then treat both
// alike.
type cluster interface {
	roll.System
	planner
	changeFinder
	executor
	sharedLock
}

// sharedLock keeps out the rolls of operators who have another journal. A tidal cluster holds its journal itself, and needs
// no such lock.
type sharedLock interface {
	// CheckNoOtherRoll fails if such a roll goes on. tell prints a message for the operator.
	CheckNoOtherRoll(ctx context.Context, tell func(string)) error
	// HoldLock keeps the lock for a prepared runner until release is called.
	HoldLock(ctx context.Context, r *roll.Runner, tell func(string)) (release func())
	// HeldLock returns the lock that HoldLock keeps, or nil if the cluster has none.
	HeldLock() *recipe.HeldLock
}

// planner has the methods of a cluster that are needed before a roll takes the lock.
type planner interface {
	// fitOptions adapts the options to the cluster, and refuses those that it does not support.
	fitOptions(request Request, o plans.Options) (plans.Options, error)
	// plan makes a plan for a view. b is the binary to upload, or nil.
	plan(ctx context.Context, v *clusterview.View, o plans.Options, b *store.Binary) (*plans.Plan, error)
	// stage uploads and checks the binary that a plan needs.
	stage(ctx context.Context, p *plans.Plan, b *store.Binary) error
	// binaries returns the client that lists and uploads the nodes' binaries. For a generic cluster
	// it returns a usage error, which begins with the name of the command.
	binaries(command string) (*store.Cluster, error)
	// checkResume returns an error if the roll with the given id cannot be resumed here, for
	// example because its plan p belongs to another cluster.
	checkResume(id uint64, p *plans.Plan) error
	// checkBystanders looks for what a reboot of these nodes' machines would stop although it is no node of the cluster.
	checkBystanders(ctx context.Context, rebooted []clusterview.Node) []checks.Check
}

// executor has the methods of a cluster that are needed while a roll runs, and after it has ended.
type executor interface {
	// prepare sets the driver and the other fields of a runner that depend on the cluster. tell
	// prints a message for the operator.
	prepare(r *roll.Runner, tell func(string))
	// nextStep returns advice for the operator after a finished roll, or "".
	nextStep(ctx context.Context, p *plans.Plan) string
	// binaryFailure returns the reason why the end of the open roll r must not install the binary
	// that nodes run on trial, or "".
	binaryFailure(ctx context.Context, r *api.Roll) string
	// checkAborted returns an error if the aborted roll r has left a problem that the operator
	// would not see otherwise: a generic node that is down, or a tidal node that could not start
	// again.
	checkAborted(ctx context.Context, r *api.Roll) error
	// earlierLosses returns what nodes have lost in aborted rolls, and still lack.
	earlierLosses(ctx context.Context, history roll.History) ([]roll.EarlierLoss, error)
	claims() claimRules
}

// claimRules describes what happens to a node that a roll leaves drained, and holds the messages
// about that.
type claimRules struct {
	expire        bool
	undrainFailed string // a format that takes the node and the error
	afterUnlock   string
}
