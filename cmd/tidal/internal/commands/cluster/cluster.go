package cluster

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"tidal/cmd/tidal/internal/commands/hosts"
	"tidal/cmd/tidal/internal/commands/prefer"
	"tidal/cmd/tidal/internal/console"
	"tidal/node/api"
	"tidal/node/client"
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

func (a *app) clusterLevelCommand() *cli.Command {
	return &cli.Command{
		Name:   "level",
		Usage:  "show the cluster's feature level and the levels that its members support",
		Flags:  append(console.ConnectFlags(), console.OutputFlag()),
		Action: a.clusterLevel,
	}
}

func (a *app) clusterFinalizeCommand() *cli.Command {
	return &cli.Command{
		Name:      "finalize",
		Usage:     "finish an upgrade by raising the feature level",
		UsageText: "tidal cluster finalize [--yes]",
		Description: "Raises the feature level to the highest that all members support. Every member must answer, and its installed\n" +
			"binary must be able to start at that level. Afterwards no node can return to the previous release, which\n" +
			"cannot read the new formats.",
		Flags:  append(console.ConnectFlags(), console.OutputFlag(), &cli.BoolFlag{Name: "yes", Usage: "skip the confirmation"}),
		Action: a.clusterFinalize,
	}
}

func (a *app) clusterLevel(c *cli.Context) error {
	o, err := a.Open(c)
	if err != nil {
		return err
	}
	defer o.Client.Close()
	l, err := o.Client.Level(c.Context)
	if err != nil {
		return fmt.Errorf("ask for the feature level: %w", err)
	}
	return a.printLevel(o.Format, l)
}

func (a *app) clusterFinalize(c *cli.Context) error {
	if _, err := console.Args(c); err != nil {
		return err
	}
	cl, err := a.ConnectToChange(c)
	if err != nil {
		return err
	}
	defer cl.Close()
	s, err := cl.Status(c.Context)
	if err != nil {
		return fmt.Errorf("ask for the status: %w", err)
	}
	if err = await.EndOfTrials(c.Context, a, cl); err != nil {
		return err
	}
	l, err := cl.Level(c.Context)
	if err != nil {
		return fmt.Errorf("ask for the feature level: %w", err)
	}
	if l.Possible <= l.Level {
		return a.nothingToRaise(c.Context, cl, console.Format(c), l)
	}
	what := fmt.Sprintf("Cluster %s goes from feature level %d to %d, and its nodes cannot go back to an earlier release.", s.Cluster, l.Level, l.Possible)
	if err = a.Confirm(c, what, s.Cluster); err != nil {
		return err
	}
	if l, err = cl.RaiseLevel(c.Context, l.Possible); err != nil {
		return fmt.Errorf("raise the feature level: %w", err)
	}
	a.Notef("cluster %s has feature level %d", s.Cluster, l.Level)
	return a.printLevel(console.Format(c), l)
}

// nothingToRaise explains why the feature level stays. It fails if only some members support a
// higher level.
func (a *app) nothingToRaise(ctx context.Context, cl *client.Client, format string, l api.ClusterLevel) error {
	var behind []string
	newest := l.Level
	for _, m := range l.Members {
		if m.Levels != nil {
			newest = max(newest, m.Levels.Max)
		}
	}
	for _, m := range l.Members {
		switch {
		case m.Levels == nil:
			behind = append(behind, "node "+m.Node+" never had a lease")
		case m.Levels.Max < newest:
			behind = append(behind, fmt.Sprintf("node %s supports %s", m.Node, m.Levels))
		}
	}
	if newest > l.Level {
		hint := "upgrade them first: tidal roll --binary FILE; for a dead node, run `tidal node replace` and start an empty node under its id"
		if last, err := cl.Roll(ctx, 0); err == nil && last.Status.Open() {
			hint = await.OpenRollHint
		}
		err := fmt.Errorf("the feature level stays %d: not every member supports level %d: %s", l.Level, newest, phrase.FirstFew(behind))
		return fault.WithHint(fault.WithCode(fault.Refused, err), hint)
	}
	a.Notef("the feature level is %d, the newest that the nodes' releases support: there is nothing to do", l.Level)
	return a.printLevel(format, l)
}

func (a *app) printLevel(format string, l api.ClusterLevel) error {
	if format == console.FormatJSON {
		return a.WriteJSON(l)
	}
	if _, err := fmt.Fprintf(a.Stdout, "feature level %d; every member supports level %d\n\n", l.Level, l.Possible); err != nil {
		return err
	}
	rows := make([][]string, 0, len(l.Members))
	for _, m := range l.Members {
		levels := "-"
		if m.Levels != nil {
			levels = m.Levels.String()
		}
		rows = append(rows, []string{m.Node, levels, phrase.OrDash(m.Version)})
	}
	return a.WriteTable([]string{"NODE", "SPEAKS", "VERSION"}, rows)
}
