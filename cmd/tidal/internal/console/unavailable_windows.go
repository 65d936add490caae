package console

import (
	"errors"

	"github.com/urfave/cli/v2"

	"tidal/node/kit/fault"
)

// Unavailable returns a hidden command that refuses to run, in place of one that needs the node.
func Unavailable(name string) *cli.Command {
	return &cli.Command{
		Name:            name,
		Usage:           "not available on Windows",
		Hidden:          true,
		SkipFlagParsing: true,
		Action: func(c *cli.Context) error {
			err := errors.New(c.Command.HelpName + " is not available on Windows, which has only the commands that talk to a cluster")
			return fault.WithHint(fault.WithCode(fault.Usage, err), "use the Linux binary, on the server or in WSL")
		},
	}
}
