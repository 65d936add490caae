package certs

import (
	"github.com/urfave/cli/v2"

	"tidal/cmd/tidal/internal/shell"
)

// yesOnTerminalFlag returns the --yes of a command that calls confirmPermanent.
func yesOnTerminalFlag() cli.Flag {
	return &cli.BoolFlag{Name: "yes", Usage: "skip the confirmation, which is asked for only on a terminal"}
}

// confirmPermanent announces a change that cannot be undone, and asks the user to confirm it unless
// --yes is given. It asks only on a terminal, because scripts that were written for earlier
// releases do not pass --yes.
func (a *app) confirmPermanent(c *cli.Context, change, word string) error {
	announcement := change + " This cannot be undone."
	if shell.IsTerminal(a.Stdin) && !c.Bool("yes") {
		return a.Confirm(c, announcement, word)
	}
	a.Notef("%s", announcement)
	return nil
}
