package cluster

import (
	"fmt"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"tidal/cmd/tidal/internal/commands/hosts"
	"tidal/cmd/tidal/internal/commands/prefer"
	"tidal/cmd/tidal/internal/console"
	"tidal/node/api"
	"tidal/node/kit/fault"
	"tidal/node/kit/phrase"
	"tidal/node/kit/poll"
	"tidal/roll/await"
)

// app is the receiver of the commands in this package.
type app struct{ console.App }

// Command returns `tidal cluster`.
func Command(sh console.App) *cli.Command {
	a := &app{sh}
	return &cli.Command{
		Name:  "cluster",
		Usage: "create, form, balance or recover a cluster; show and raise its feature level",
		Subcommands: []*cli.Command{
			hosts.CreateCommand(sh),
			a.clusterInitCommand(),
			a.clusterBalanceCommand(),
			prefer.ClusterCommand(sh),
			a.clusterRecoverCommand(),
			hosts.ReclaimCommand(sh),
			a.clusterLevelCommand(),
			a.clusterFinalizeCommand(),
		},
	}
}

func (a *app) clusterInitCommand() *cli.Command {
	return &cli.Command{
		Name:      "init",
		Usage:     "form a cluster although some founding members are missing",
		UsageText: "tidal cluster init --members NODE,NODE[,…] [--yes] [--timeout 1m]",
		Description: "A cluster forms by itself once all listed members run. Use this command if some cannot start. Name the\n" +
			"running members: they must be a majority of the list, and all must agree. The missing members remain\n" +
			"voters, and join when they start.",
		Flags: append(console.ConnectFlags(),
			&cli.StringFlag{Name: "members", Usage: "the founding members that are running, `NODE,NODE,…`"},
			&cli.BoolFlag{Name: "yes", Usage: "skip the confirmation"},
			console.TimeoutFlag("time limit for the members to become ready", time.Minute), console.OutputFlag()),
		Action: a.clusterInit,
	}
}

func (a *app) clusterInit(c *cli.Context) error {
	if _, err := console.Args(c); err != nil {
		return err
	}
	ask := api.Founding{}
	if c.String("members") != "" {
		ask.Members = strings.Split(c.String("members"), ",")
	}
	if err := ask.Check(); err != nil {
		return fault.WithHint(fault.Usagef("cluster init: --members: %w", err), "tidal cluster init --members a,b")
	}
	cl, err := a.ConnectToChange(c)
	if err != nil {
		return err
	}
	defer cl.Close()
	s, err := cl.Status(c.Context)
	switch {
	case err != nil:
		return fmt.Errorf("ask what the cluster waits for: %w", err)
	case !s.ClusterID.IsZero():
		return fault.WithCode(fault.Refused, fmt.Errorf("node %s belongs to cluster %s (id %s) already", s.Node, s.Cluster, s.ClusterID))
	}
	a.Notef("node %s waits: %s", s.Node, phrase.OrDash(s.Waiting))
	if err = a.Confirm(c, "Cluster "+s.Cluster+" forms now, for good, with "+strings.Join(ask.Members, ", ")+" alone.", s.Cluster); err != nil {
		return err
	}
	out, err := cl.Found(c.Context, ask.Members)
	if err != nil {
		return fmt.Errorf("form cluster %s with %s: %w", s.Cluster, strings.Join(ask.Members, ", "), err)
	}
	a.Notef("cluster %s forms, with id %s, proposed by node %s", out.Cluster, out.ClusterID, out.Proposer)
	w := await.Condition{Client: cl, Name: "ready", Missing: await.LacksReady, Nodes: out.Members}
	if err = poll.Until(c.Context, console.Timeout(c), await.NodeInterval, w.Check); err != nil {
		return fault.WithHint(err, "the cluster is still forming: `tidal status` shows what it waits for")
	}
	if len(out.Without) > 0 {
		a.Notef("start %s with an empty data directory when you can: it joins automatically", strings.Join(out.Without, ", "))
	}
	if console.Format(c) == console.FormatJSON {
		return a.WriteJSON(out)
	}
	_, err = fmt.Fprintf(a.Stdout, "cluster %s is formed with %s\n", out.Cluster, strings.Join(out.Members, ", "))
	return err
}
