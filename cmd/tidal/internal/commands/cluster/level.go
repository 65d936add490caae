package cluster

import (
	"context"
	"fmt"

	"github.com/urfave/cli/v2"

	"tidal/cmd/tidal/internal/console"
	"tidal/node/api"
	"tidal/node/client"
	"tidal/node/kit/fault"
	"tidal/node/kit/phrase"
	"tidal/roll/await"
)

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
			behind = append(behind, fmt.Sprintf("node %s speaks %s", m.Node, m.Levels))
		}
	}
	if newest > l.Level {
		hint := "upgrade them first: tidal roll --binary FILE; for a dead node, run `tidal node replace` and start an empty node under its id"
		if last, err := cl.Roll(ctx, 0); err == nil && last.Status.Open() {
			hint = await.OpenRollHint
		}
		err := fmt.Errorf("the feature level stays %d: not every member speaks level %d: %s", l.Level, newest, phrase.FirstFew(behind))
		return fault.WithHint(fault.WithCode(fault.Refused, err), hint)
	}
	a.Notef("the feature level is %d, the newest that the nodes' releases speak: there is nothing to do", l.Level)
	return a.printLevel(format, l)
}

func (a *app) printLevel(format string, l api.ClusterLevel) error {
	if format == console.FormatJSON {
		return a.WriteJSON(l)
	}
	if _, err := fmt.Fprintf(a.Stdout, "feature level %d; every member speaks level %d\n\n", l.Level, l.Possible); err != nil {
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
