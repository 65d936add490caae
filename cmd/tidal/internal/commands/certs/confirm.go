package certs

import (
	"github.com/urfave/cli/v2"

	"tidal/cmd/tidal/internal/console"
)

// yesOnTerminalFlag returns the --yes of a command that calls confirmPermanent.
func yesOnTerminalFlag() cli.Flag {
	return &cli.BoolFlag{Name: flagYes, Usage: "skip the confirmation, which is asked for only on a terminal"}
}

// confirmPermanent announces a change that cannot be undone, and asks the user to confirm it unless
// --yes is given. It asks only on a terminal, because scripts that were written for earlier
// releases do not pass --yes.
func (a *app) confirmPermanent(c *cli.Context, change, word string) error {
	announcement := change + " This cannot be undone."
	if console.IsTerminal(a.Stdin) && !c.Bool(flagYes) {
		return a.Confirm(c, announcement, word)
	}
	a.Notef("%s", announcement)
	return nil
}
