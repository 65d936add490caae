package tables

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/urfave/cli/v2"

	"tidal/cmd/tidal/internal/console"
	"tidal/node/api"
	"tidal/node/client"
	"tidal/node/kit/fault"
	"tidal/node/kit/plural"
	"tidal/roll/await"
	"tidal/roll/impact"
)

// quickMove is the time for which the command asks for no cause of a delay: that makes all nodes report.
const quickMove = 5 * time.Second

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
		if table, err = a.awaitMove(c.Context, cl, table, replicaMove{from, to, console.Timeout(c)}); err != nil {
			return err
		}
		a.Notef("table %s: the replica is on %s", name, to)
	}
	return a.printTable(console.Format(c), table)
}

type replicaMove struct {
	from, to string
	wait     time.Duration
}

// awaitMove polls until the move is done, and prints its progress.
func (a *app) awaitMove(ctx context.Context, cl *client.Client, table api.Table, m replicaMove) (api.Table, error) {
	ctx, cancel := context.WithTimeout(ctx, m.wait)
	defer cancel()
	name := table.Name
	printed := ""
	began := time.Now()
	t := time.NewTicker(await.MoveInterval)
	defer t.Stop()
	arrives := func(r api.Replica) bool { return r.Node == m.to && !r.Leaving }
	for !moved(table, m) {
		progress := progressOf(table, m.to)
		if time.Since(began) > quickMove {
			if !slices.ContainsFunc(table.Replicas, arrives) {
				err := fmt.Errorf("the move of table %s to node %s was given up", name, m.to)
				return table, fault.WithHint(fault.WithCode(fault.NotReady, err), "`tidal events` shows the cause")
			}
			progress += waitOf(ctx, cl, name)
		}
		if progress != printed {
			a.Notef("table %s: %s", name, progress)
			printed = progress
		}
		select {
		case <-t.C:
		case <-ctx.Done():
			if errors.Is(ctx.Err(), context.Canceled) {
				return table, ctx.Err()
			}
			return table, fault.WithHint(fault.WithCode(fault.NotReady, fmt.Errorf("the replica of table %s is not on %s within %s: %s", name, m.to, m.wait, printed)),
				"the move continues: tidal tables show "+name)
		}
		now, err := cl.Table(ctx, name)
		if err != nil && ctx.Err() == nil {
			return table, fmt.Errorf("get the progress of the move of table %s: %w", name, err)
		}
		if err == nil {
			table = now
		}
	}
	return table, nil
}

func moved(t api.Table, m replicaMove) bool {
	there := false
	for _, r := range t.Replicas {
		if r.Node == m.from {
			return false
		}
		there = there || (r.Node == m.to && r.Voter && !r.Leaving)
	}
	return there
}

// waitOf returns the cause, after a semicolon, if a table's move makes no progress, and otherwise "".
func waitOf(ctx context.Context, cl *client.Client, table string) string {
	b, err := cl.Balance(ctx)
	switch {
	case api.CodeOf(err) == api.CodeNotReady:
		return "; " + api.AsError(err).Message
	case err != nil: // the next poll of the table reports other errors
		return ""
	}
	if i := slices.IndexFunc(b.Moves, func(m api.Transfer) bool { return m.Table == table && m.Waiting != "" }); i >= 0 {
		return "; " + b.Moves[i].Waiting
	}
	return ""
}

// progressOf describes the progress of the new replica.
func progressOf(t api.Table, to string) string {
	for _, r := range t.Replicas {
		switch {
		case r.Node != to:
		case r.Voter:
			return "the replica on " + to + " is a voter"
		case r.Lag != nil:
			return fmt.Sprintf("the replica on %s lacks %s", to, plural.Count(*r.Lag, "entry"))
		default:
			return "the replica on " + to + " catches up"
		}
	}
	return "the move is decided"
}
