package hosts

import (
	"slices"

	"github.com/urfave/cli/v2"

	"tidal/cmd/tidal/internal/console"
	"tidal/roll/provision"
)

// AddCommand returns `tidal node add`.
func AddCommand(sh console.App) *cli.Command {
	a := &app{sh}
	return &cli.Command{
		Name:      "add",
		Usage:     "set up and start a new node on a machine that has the package, over ssh",
		UsageText: "tidal node add ID=[USER@]HOST[,NAME…] …",
		Description: "The machine creates the node's key, and gets its certificate from the cluster. A cluster with certificates in\n" +
			"files needs the authority in DIR instead. The command returns when the node serves, and can be repeated.\n" +
			"It also sets up a member again after `tidal node replace`. It needs ssh as `tidal cluster create` does.",
		Flags: slices.Concat(console.ConnectFlags(), hostFlags(), []cli.Flag{
			&cli.StringFlag{Name: "dir", Usage: "`DIR` of the authority, for certificates in files and for further issuers", DefaultText: "that of the context's bundle"},
			console.TimeoutFlag("time limit for the nodes to become ready", readyTimeout), console.OutputFlag(),
		}),
		Action: a.add,
	}
}

func (a *app) add(c *cli.Context) error {
	o, err := a.options(c, c.Args().Slice())
	if err != nil {
		return err
	}
	t, err := a.Target(c)
	if err != nil {
		return err
	}
	cl, err := a.ConnectToChange(c)
	if err != nil {
		return err
	}
	defer cl.Close()
	result, err := provision.Add(c.Context, cl, t, o)
	if err != nil {
		return err
	}
	return a.printResult(result, console.Format(c))
}
