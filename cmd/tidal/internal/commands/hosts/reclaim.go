package hosts

import (
	"github.com/urfave/cli/v2"

	"tidal/cmd/tidal/internal/console"
	"tidal/roll/provision"
)

// ReclaimCommand returns `tidal cluster reclaim`.
func ReclaimCommand(sh console.App) *cli.Command {
	a := &app{sh}
	return &cli.Command{
		Name:      "reclaim",
		Usage:     "become the admin of a cluster whose authority is lost, over ssh",
		UsageText: "tidal cluster reclaim NAME ID=[USER@]HOST … [--dir DIR]",
		Description: "For a cluster with automatic certificates; name all of its nodes. The command creates an authority and an admin on\n" +
			"this machine, adds the new root on each HOST, and writes the context NAME. No node restarts, and no request is\n" +
			"refused. `tidal certs rotate` then moves the cluster to the new root. It needs ssh as `tidal cluster create` does.",
		Flags: []cli.Flag{
			loginFlag(),
			&cli.StringFlag{Name: "dir", Usage: "`DIR` for the new authority and the admin's certificate", DefaultText: "NAME, beside the operator's file"},
			console.TimeoutFlag("time limit for the nodes to trust the new root", readyTimeout), console.OutputFlag(),
		},
		Action: a.reclaim,
	}
}

func (a *app) reclaim(c *cli.Context) error {
	o, err := a.clusterOptions(c)
	if err != nil {
		return err
	}
	result, err := provision.Reclaim(c.Context, o)
	if err != nil {
		return err
	}
	return a.printResult(result, console.Format(c))
}
