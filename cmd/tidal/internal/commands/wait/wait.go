package wait

import (
	"time"

	"github.com/urfave/cli/v2"

	"tidal/cmd/tidal/internal/await"
	"tidal/cmd/tidal/internal/shell"
	"tidal/node/api"
)

// app is the receiver of the commands in this package.
type app struct{ shell.App }

// Command returns `tidal wait`.
func Command(sh shell.App) *cli.Command {
	a := &app{sh}
	flags := func() []cli.Flag {
		return append(shell.ConnectFlags(),
			&cli.StringSliceFlag{Name: "node", Usage: "`NODE` to wait for (may be repeated)", DefaultText: "every node of the cluster"},
			shell.TimeoutFlag("time limit", time.Minute))
	}
	return &cli.Command{
		Name:  "wait",
		Usage: "wait until nodes are ready or have caught up",
		Description: "Queries each node directly, and keeps trying while the cluster is unreachable. After the timeout, the\n" +
			"exit code is 6 and the unmet conditions are listed.",
		Subcommands: []*cli.Command{
			{
				Name:  "ready",
				Usage: "wait until nodes can take traffic: /health answers 200",
				Flags: flags(),
				Action: func(c *cli.Context) error {
					return a.wait(c, await.Condition{Name: "ready", Missing: await.LacksReady})
				},
			},
			{
				Name:    "caught-up",
				Aliases: []string{"level"},
				Usage:   "wait until all voting replicas on the nodes have caught up, even on draining nodes",
				Flags:   flags(),
				Action: func(c *cli.Context) error {
					return a.wait(c, await.Condition{Name: "level", Missing: await.NotCaughtUp, Replicas: true})
				},
			},
		},
	}
}

func (a *app) wait(c *cli.Context, w await.Condition) error {
	if _, err := shell.Args(c); err != nil {
		return err
	}
	wanted := c.StringSlice("node")
	for _, n := range wanted {
		if err := api.CheckNode(n); err != nil {
			return shell.WithCode(shell.ExitUsage, err)
		}
	}
	cl, err := a.Connect(c)
	if err != nil {
		return err
	}
	defer cl.Close()
	w.Client, w.Nodes = cl, wanted
	return shell.WaitFor(c.Context, shell.Timeout(c), await.NodeInterval, w.Check)
}
