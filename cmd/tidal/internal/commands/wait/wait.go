package wait

import (
	"context"
	"time"

	"github.com/urfave/cli/v2"

	"tidal/cmd/tidal/internal/console"
	"tidal/node/api"
	"tidal/node/kit/fault"
	"tidal/node/kit/poll"
	"tidal/roll/await"
	"tidal/roll/contexts"
	"tidal/roll/monitor"
)

// app is the receiver of the commands in this package.
type app struct{ console.App }

// Command returns `tidal wait`.
func Command(sh console.App) *cli.Command {
	a := &app{sh}
	flags := func() []cli.Flag {
		return append(console.ConnectFlags(),
			&cli.StringSliceFlag{Name: "node", Usage: "`NODE` to wait for (may be repeated)", DefaultText: "every node of the cluster"},
			console.TimeoutFlag("time limit", time.Minute))
	}
	return &cli.Command{
		Name:  "wait",
		Usage: "wait until nodes are ready or have caught up",
		Description: "Queries each node directly, and keeps trying while the cluster is unreachable. After the timeout, the\n" +
			"exit code is 6 and the unmet conditions are listed.",
		Subcommands: []*cli.Command{
			{
				Name:  "ready",
				Usage: "wait until nodes can take traffic: /health answers 200, or a recipe's probes succeed",
				Flags: flags(),
				Action: func(c *cli.Context) error {
					return a.wait(c, await.Condition{Name: "ready", Missing: await.LacksReady})
				},
			},
			{
				Name:  "caught-up",
				Usage: "wait until all voting replicas on the nodes have caught up, even on draining nodes",
				Flags: flags(),
				Action: func(c *cli.Context) error {
					return a.wait(c, await.Condition{Name: "caught up", Missing: await.NotCaughtUp, Replicas: true})
				},
			},
		},
	}
}

func (a *app) wait(c *cli.Context, w await.Condition) error {
	if _, err := console.Args(c); err != nil {
		return err
	}
	wanted := c.StringSlice("node")
	for _, n := range wanted {
		if err := api.CheckNode(n); err != nil {
			return fault.WithCode(fault.Usage, err)
		}
	}
	t, err := a.Target(c)
	if err != nil {
		return err
	}
	if t.IsGeneric() && !w.Replicas {
		return a.waitForProbes(c, t, wanted)
	}
	cl, err := a.ConnectTo(c, t)
	if err != nil {
		return err
	}
	defer cl.Close()
	w.Client = cl
	w.Nodes = wanted
	return poll.Until(c.Context, console.Timeout(c), await.NodeInterval, w.Check)
}

// waitForProbes waits until the nodes of a generic cluster are ready.
func (a *app) waitForProbes(c *cli.Context, t contexts.Target, wanted []string) error {
	const interval = 500 * time.Millisecond
	for _, id := range wanted {
		if _, known := t.Nodes[id]; !known {
			return fault.Usagef("%s: there is no node %s in cluster %s", c.Command.HelpName, id, t)
		}
	}
	watch, err := monitor.NewWatch(a.Selector(), t, interval)
	if err != nil {
		return err
	}
	defer watch.Journal.Close()
	return poll.Until(c.Context, console.Timeout(c), interval, func(ctx context.Context) error { return watch.CheckReady(ctx, wanted) })
}
