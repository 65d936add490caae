package tables

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/urfave/cli/v2"

	"tidal/cmd/tidal/internal/console"
	"tidal/node/api"
	"tidal/node/client"
	"tidal/node/kit/fault"
	"tidal/node/kit/plural"
	"tidal/node/kit/poll"
	"tidal/roll/await"
	"tidal/roll/impact"
)

func (a *app) tablesReplicasCommand() *cli.Command {
	return &cli.Command{
		Name:      "replicas",
		Usage:     "change the number of replicas of a table",
		UsageText: "tidal tables replicas NAME N [--yes] [--no-wait] [--timeout 1h]",
		Description: "New replicas catch up first, then all voters change in one step; the table is served throughout. A table of 3\n" +
			"replicas survives the loss of one node, a table of 5 that of two. An even count survives no more than the odd one below it.\n" +
			"The command asks before it deletes replicas.",
		Flags: append(console.ConnectFlags(), console.OutputFlag(), console.CopyTimeoutFlag(),
			console.WaitFlag(true, "the table has its replicas"), console.NoWaitFlag(),
			&cli.BoolFlag{Name: "yes", Usage: "skip the confirmation"}),
		Action: a.tablesReplicas,
	}
}

func (a *app) tablesReplicas(c *cli.Context) error {
	args, err := console.TableArgs(c, "NAME", "N")
	if err != nil {
		return err
	}
	name := args[0]
	n, err := strconv.Atoi(args[1])
	if err != nil || (api.ReplicaCount{Replicas: n}).Check() != nil {
		return fault.Usagef("tables replicas: N is %q: want 1 to %d", args[1], api.MaxReplicas)
	}
	cl, err := a.ConnectToChange(c)
	if err != nil {
		return err
	}
	defer cl.Close()
	if n < api.DefaultReplicas {
		a.Notef("warning: with %s, table %s loses its quorum when one of its nodes stops", plural.Count(n, "replica"), name)
	}
	impact.WarnOfCount(c.Context, a, cl, name, n)
	if err = a.confirmFewerReplicas(c, cl, name, n); err != nil {
		return err
	}
	if err = cl.SetReplicas(c.Context, name, n); err != nil {
		return fmt.Errorf("set the replica count of table %s to %d: %w", name, n, err)
	}
	if console.Waits(c) {
		if err = await.Moves(c.Context, a, console.Timeout(c), func(ctx context.Context) (string, error) { return resizeLeft(ctx, cl, name, n) }); err != nil {
			return err
		}
		a.Notef("table %s has %s", name, plural.Count(n, "replica"))
	}
	table, err := cl.Table(c.Context, name)
	if err != nil {
		return fmt.Errorf("describe table %s: %w", name, err)
	}
	return a.printTable(console.Format(c), table)
}

// confirmFewerReplicas asks before a count that deletes copies of a table's rows.
func (a *app) confirmFewerReplicas(c *cli.Context, cl *client.Client, name string, count int) error {
	table, err := cl.Table(c.Context, name)
	if err != nil {
		return fmt.Errorf("describe table %s: %w", name, err)
	}

	// A replica that is still being filled is no copy yet, and one that is leaving has been given up before.
	copies := slices.DeleteFunc(table.Replicas, func(r api.Replica) bool { return !r.Voter || r.Leaving })
	if count >= len(copies) {
		return nil
	}
	return a.Confirm(c, fmt.Sprintf("This deletes %d of the %d replicas of table %s.", len(copies)-count, len(copies), name), name)
}

// resizeLeft returns the progress of a table towards n replicas, or "" once it has them.
func resizeLeft(ctx context.Context, cl *client.Client, name string, n int) (string, error) {
	b, err := cl.Balance(ctx) // first: it brings the node's metadata up to date
	if err != nil {
		return "", err
	}
	t, err := cl.Table(ctx, name)
	switch {
	case err != nil:
		return "", err
	case t.Moving == "" && len(t.Replicas) == n:
		return "", nil
	case t.Moving == "":
		return "", &poll.FinalError{Err: fault.WithCode(fault.Refused, fmt.Errorf("another command has set the replica count of table %s to %d", name, len(t.Replicas)))}
	}
	b.Moves = slices.DeleteFunc(b.Moves, func(m api.Transfer) bool { return m.Table != name })
	voters := len(slices.DeleteFunc(t.Replicas, func(r api.Replica) bool { return !r.Voter }))
	return strings.Join(append([]string{fmt.Sprintf("table %s: replica count %d, changing to %d", name, voters, n)}, await.MoveDetails(&b)...), "; "), nil
}
