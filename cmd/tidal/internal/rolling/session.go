package rolling

import (
	"encoding/json"
	"fmt"

	"tidal/cmd/tidal/internal/console"
	"tidal/node/api"
	"tidal/node/client"
	"tidal/node/kit/fault"
	"tidal/roll"
	"tidal/roll/contexts"
)

// Invocation describes the command that uses a Session.
type Invocation struct {
	Command string // its name, such as "tidal roll", with which usage errors begin
	Format  string // shell.FormatTable or shell.FormatJSON
	Verbose bool   // a roll prints every check, step and wait
	// Confirm asks the operator to agree to a change by typing a word. Only Start, Rollback and
	// Unlock call it.
	Confirm func(what, word string) error
}

// Session holds the cluster and the journal that a command has opened. A roll makes a plan, takes the
// roll's lock with begin, and hands the plan to a roll.Runner with run. The interfaces cluster and
// rollJournal hide the differences between tidal and other systems.
//
// A Session has no mutex, and the method run changes its fields, so no other goroutine may use the
// Session during that call.
type Session struct {
	app        *console.App
	invocation Invocation
	// acceptsLoss is set for a resume with --accept-loss.
	acceptsLoss bool
	// brief leaves the checks that pass, routine steps and short waits out of the output.
	brief    bool
	title    string // the cluster's name, as announce prints it
	operator string // the name of this process in the journal
	target   contexts.Target
	journal  rollJournal
	cluster  cluster
}

// Open opens a session for the target t, which may be a tidal cluster or a generic one. The caller
// closes it.
func Open(app *console.App, t contexts.Target, invocation Invocation) (*Session, error) {
	if t.Kind == roll.KindGeneric {
		return openGeneric(app, t, invocation)
	}
	cl, err := t.ConnectWith(client.Options{Slow: app.NoteSlow})
	if err != nil {
		return nil, err
	}
	return newSession(app, t, invocation, cl, tidalCluster{&roll.Tidal{Client: cl}, app}), nil
}

func newSession(app *console.App, t contexts.Target, invocation Invocation, journal rollJournal, c cluster) *Session {
	return &Session{
		app:        app,
		invocation: invocation,
		title:      t.String(),
		operator:   t.Operator(),
		target:     t,
		journal:    journal,
		cluster:    c,
	}
}

// Close closes the journal.
func (w *Session) Close() { w.journal.Close() }

// printsJSON reports whether the command's output is JSON.
func (w *Session) printsJSON() bool { return w.invocation.Format == console.FormatJSON }

// announce prints the cluster that the command is about to change.
func (w *Session) announce() { w.app.Notef("cluster %s", w.title) }

// lockError attaches the exit code and hint to an error about the roll's lock.
func lockError(err error) error {
	if api.CodeOf(err) == api.CodeRollLocked {
		return fault.WithHint(fault.WithCode(fault.Locked, err), "`tidal roll status` shows its progress, `tidal status` shows how to go on if it stands still, and `tidal roll abort` ends it")
	}
	if api.CodeOf(err) == api.CodeStaleEpoch {
		return fault.WithCode(fault.Locked, err)
	}
	if api.CodeOf(err) == api.CodeConflict { // the roll has just ended
		return fault.WithCode(fault.Failed, err)
	}
	return err
}

func planOf(r *api.Roll) (*roll.Plan, error) {
	p := &roll.Plan{}
	if err := json.Unmarshal(r.Plan, p); err != nil {
		return nil, fmt.Errorf("the plan of roll %d cannot be read: %w", r.ID, err)
	}
	return p, nil
}
