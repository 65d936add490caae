package tables

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/urfave/cli/v2"

	"tidal/cmd/tidal/internal/console"
	"tidal/node/api"
	"tidal/node/client"
	"tidal/node/kit/fault"
	"tidal/node/kit/plural"
	"tidal/roll/await"
	"tidal/roll/contexts"
	"tidal/roll/impact"
)

// moveTimeout is the default timeout of a move: it copies a table.
const moveTimeout = 10 * time.Minute

func (a *app) tablesMoveCommand() *cli.Command {
	return &cli.Command{
		Name:      "move",
		Usage:     "move a replica of a table from one node to another",
		UsageText: "tidal tables move NAME --from NODE --to NODE [--no-wait] [--timeout 10m]",
		Description: "The new replica catches up before it replaces the old one; the table is served throughout. To cancel a\n" +
			"move that is still catching up, run the command with --from and --to swapped.",
		Flags: append(console.ConnectFlags(), console.OutputFlag(),
			&cli.StringFlag{Name: "from", Usage: "`NODE` that holds the replica"},
			&cli.StringFlag{Name: "to", Usage: "`NODE` that receives the replica"},
			console.WaitFlag(true, "the replica has moved"), console.NoWaitFlag(),
			console.TimeoutFlag("time limit for the move", moveTimeout)),
		Action: a.tablesMove,
	}
}

func (a *app) tablesMove(c *cli.Context) error {
	args, err := console.TableArgs(c, "NAME")
	if err != nil {
		return err
	}
	name := args[0]
	from := c.String("from")
	to := c.String("to")
	for flag, node := range map[string]string{"--from": from, "--to": to} {
		if api.CheckNode(node) != nil {
			return fault.Usagef("tables move: %s is %q: want a node id", flag, node)
		}
	}
	if from == to {
		return fault.Usagef("tables move: --from and --to name the same node, %s", from)
	}
	cl, err := a.ConnectToChange(c)
	if err != nil {
		return err
	}
	defer cl.Close()
	impact.WarnOfMove(c.Context, a, cl, name, from, to)
	table, err := cl.MoveReplica(c.Context, name, from, to)
	if err != nil {
		return fmt.Errorf("move a replica of table %s: %w", name, err)
	}
	if console.Waits(c) {
		if table, err = await.Move(c.Context, a, cl, table, await.ReplicaMove{From: from, To: to, Wait: console.Timeout(c)}); err != nil {
			return err
		}
		a.Notef("table %s: the replica is on %s", name, to)
	}
	return a.printTable(console.Format(c), table)
}

func (a *app) tablesHandoverCommand() *cli.Command {
	return &cli.Command{
		Name:      "handover",
		Usage:     "make another node the owner of a table",
		UsageText: "tidal tables handover NAME [--to NODE] [--ttl 10m]",
		Description: "Requests wait for milliseconds during the hand-over. The table does not return to its preferred node\n" +
			"until --ttl has passed, or the new owner drains or stops.",
		Flags: append(console.ConnectFlags(), console.OutputFlag(),
			&cli.StringFlag{Name: "to", Usage: "the new owner, a `NODE`", DefaultText: "any other eligible node"},
			&cli.StringFlag{Name: "ttl", Usage: "`DURATION` for which the table stays on the new owner", Value: api.DefaultStay.String()}),
		Action: a.tablesHandover,
	}
}

func (a *app) tablesHandover(c *cli.Context) error {
	args, err := console.TableArgs(c, "NAME")
	if err != nil {
		return err
	}
	name := args[0]
	o := api.HandOver{To: c.String("to"), TTL: c.String("ttl"), By: contexts.Claimant()}
	if o.To != "" && api.CheckNode(o.To) != nil {
		return fault.Usagef("tables handover: --to is %q: want a node id", o.To)
	}
	stay, err := o.Duration()
	if err != nil {
		return console.BadDuration(c, "ttl", "1s to "+api.MaxClaim.String())
	}
	cl, err := a.ConnectToChange(c)
	if err != nil {
		return err
	}
	defer cl.Close()
	table, err := cl.HandTable(c.Context, name, o)
	if err != nil {
		return fmt.Errorf("hand table %s over: %w", name, err)
	}
	a.Notef("table %s is owned by %s, and stays there for %s", name, table.Owner, stay)
	return a.printTable(console.Format(c), table)
}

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
		if err = await.Moves(c.Context, a, console.Timeout(c), func(ctx context.Context) (string, error) { return await.ResizeLeft(ctx, cl, name, n) }); err != nil {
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
