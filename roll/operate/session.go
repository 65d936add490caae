package operate

import (
	"context"

	"tidal/node/client"
	"tidal/node/kit/phrase"
	"tidal/pki"
	"tidal/roll"
	"tidal/roll/contexts"
	"tidal/roll/recipe"
	"tidal/roll/store"
)

// Display is the operator's side of a session. It shows what the session does, and asks for consent.
type Display interface {
	phrase.Notes
	// ShowPlan shows the plan of a roll that is about to begin, and ShowPreview that of a dry run.
	ShowPlan(p *roll.Plan) error
	ShowPreview(p *roll.Plan) error
	// ConfirmPlan fails unless the operator agrees to a plan.
	ConfirmPlan(p *roll.Plan) error
	// Confirm fails unless the operator agrees to a change by typing a word.
	Confirm(what, word string) error
	// NotBegun shows that a roll has not started, and returns the cause. That is nil if there was nothing to do.
	NotBegun(cause error) error
	// Follow shows one run of a roll, until end is called.
	Follow() (_ Progress, end func())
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
	Finish(p *roll.Plan, report *roll.Report, isDone bool) error
}

// Caller is what a session needs from the command that opens it.
type Caller struct {
	Display  Display
	Selector contexts.Selector
	// Command is the command's name, such as "tidal roll", with which usage errors begin.
	Command string
	// OwnProgram is the path by which this process starts itself as a guard. If it is empty, commands have no guard.
	OwnProgram string
	// NoteSlow reports a request that is still being retried. It may be nil.
	NoteSlow func(reason string)
	// NewDelivery makes the change for a plan with Options.Certificates.
	NewDelivery func(ctx context.Context, cluster *recipe.Cluster, client pki.Files, p *roll.Plan, h roll.Hold) (roll.Change, error)
}

// Session holds the cluster and the journal that a command has opened. A roll makes a plan, takes the
// roll's lock with begin, and hands the plan to a roll.Runner with run. The interfaces cluster and
// Journal hide the differences between tidal and other systems.
type Session struct {
	Caller

	Target  contexts.Target
	Journal Journal
	// Recipe is nil for a cluster of tidal nodes.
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
	return &Session{Caller: caller, Target: t, Journal: cl, cluster: nodes, title: t.String(), operator: t.Operator()}
}

// announce prints the cluster that the command is about to change.
func (w *Session) announce() { w.Display.Notef("cluster %s", w.title) }
