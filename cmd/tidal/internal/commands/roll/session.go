package roll

import (
	"github.com/urfave/cli/v2"

	"tidal/cmd/tidal/internal/console"
	"tidal/roll/certs/delivery"
	"tidal/roll/contexts"
	"tidal/roll/operate"
)

// printer implements operate.Display.
type printer struct {
	console.App

	target     contexts.Target
	printsJSON bool
	isVerbose  bool // A roll prints every check, step and wait.
	// command is the command of `tidal roll` that is running. It is nil for the rolls of `top` and `certs`, which ask nothing.
	command *cli.Context
}

// Confirm implements operate.Display.
func (w *printer) Confirm(what, word string) error { return w.App.Confirm(w.command, what, word) }

// caller returns what a session needs from a command that prints with w.
func (w *printer) caller() operate.Caller {
	// Clients print from their own goroutines, so they get a copy whose output Follow does not replace.
	unwatched := w.App
	return operate.Caller{
		Display:     w,
		Selector:    unwatched.Selector(),
		OwnProgram:  w.OwnProgram,
		NoteSlow:    unwatched.NoteSlow,
		NewDelivery: delivery.NewChange,
	}
}

// session is an opened cluster, together with the printer of its command.
type session struct {
	*printer
	*operate.Session
}

// inSession checks the arguments, opens the selected cluster, and calls work with it. args describes
// the arguments that the command takes.
func (a *app) inSession(c *cli.Context, work func(*session) error, args ...string) error {
	if _, err := console.Args(c, args...); err != nil {
		return err
	}
	a.FitToTerminal(c)
	target, err := a.Target(c)
	if err != nil {
		return err
	}

	out := &printer{App: a.App, target: target, printsJSON: console.Format(c) == console.FormatJSON, isVerbose: c.Bool(flagVerbose), command: c}
	caller := out.caller()
	caller.Command = c.Command.HelpName
	caller.AsksPerson = console.IsTerminal(a.Stdin) && !c.Bool("yes")
	if !c.IsSet("plan") && len(a.Arguments) > 0 { // A saved plan takes no further flag.
		caller.CommandLine = append([]string{"tidal"}, a.Arguments[1:]...)
	}

	opened, err := operate.Open(caller, target)
	if err != nil {
		return err
	}
	defer opened.Journal.Close()
	return work(&session{printer: out, Session: opened})
}

// CertificateRolls returns the rolls with which `tidal certs` delivers certificates to another system. They print to
// stderr, because that command keeps stdout for its list of certificates.
func CertificateRolls(sh console.App, t contexts.Target) delivery.Rolls {
	sh.Stdout = sh.Stderr
	out := &printer{App: sh, target: t}
	return func() (*operate.Session, error) { return operate.Open(out.caller(), t) }
}
