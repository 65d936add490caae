package cluster

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"

	"github.com/urfave/cli/v2"

	"tidal/cmd/tidal/internal/console"
	"tidal/cmd/tidal/internal/listing"
	"tidal/node/api"
	"tidal/node/client"
	"tidal/node/kit/bytesize"
	"tidal/node/kit/duration"
	"tidal/node/kit/escape"
	"tidal/node/kit/fault"
	"tidal/node/kit/phrase"
	"tidal/roll/await"
)

func (a *app) clusterBalanceCommand() *cli.Command {
	return &cli.Command{
		Name:      "balance",
		Usage:     "show how replicas are spread and which ones move; switch the balancer on or off",
		UsageText: "tidal cluster balance [on|off] [--dry-run] [--repair-after 10m] [--wait] [--timeout 1h]",
		Description: "The balancer fills new nodes, spreads replicas over nodes and zones, and rebuilds those of dead nodes. --dry-run also\n" +
			"lists the moves that it would make, with their reasons, and changes nothing. `off` stops new moves, repairs included;\n" +
			"removals of nodes and exchanges of metadata voters continue. --wait also starts the moves at once that would wait for\n" +
			"30 s after a node has started or stopped.",
		Flags: append(console.ConnectFlags(), console.OutputFlag(), console.CopyTimeoutFlag(),
			&cli.BoolFlag{Name: "dry-run", Usage: "list the moves that the balancer would make, and change nothing"},
			&cli.StringFlag{Name: "repair-after", Usage: "set the `DURATION` for which a node may be down before its replicas are rebuilt"},
			console.WaitFlag(false, "the balancer is not paused and has nothing left to move"), console.NoWaitFlag()),
		Action: a.clusterBalance,
	}
}

// balanceSettings returns the settings that the command line changes.
func balanceSettings(c *cli.Context) (api.BalanceSettings, error) {
	s := api.BalanceSettings{RepairAfter: c.String("repair-after")}
	args, err := console.Args(c, "[on|off]")
	if err != nil {
		return s, err
	}
	if c.IsSet("repair-after") && s.RepairAfter == "" {
		return s, fault.Usagef("cluster balance: --repair-after is empty: want a duration, as 10m")
	}
	if _, err = s.Duration(); err != nil {
		return s, fault.WithHint(fault.Usagef("cluster balance: --repair-after: %s", api.AsError(err).Message), duration.Units)
	}
	switch {
	case len(args) == 0:
	case args[0] == "on" || args[0] == "off":
		s.Enabled = new(args[0] == "on")
	default:
		return s, fault.Usagef("cluster balance: unexpected argument %q: want on or off", args[0])
	}
	if c.Bool("dry-run") && s != (api.BalanceSettings{}) {
		return s, fault.Usagef("cluster balance: --dry-run changes nothing, and takes no --repair-after, on or off")
	}
	return s, nil
}

func (a *app) clusterBalance(c *cli.Context) error {
	settings, err := balanceSettings(c)
	if err != nil {
		return err
	}
	changes := settings != api.BalanceSettings{}
	cl, err := a.ConnectFor(c, changes)
	if err != nil {
		return err
	}
	defer cl.Close()
	if changes {
		if err = cl.SetBalance(c.Context, settings); err != nil {
			return fmt.Errorf("change the balancer: %w", err)
		}
	}
	b, err := cl.Balance(c.Context)
	if err != nil {
		return fmt.Errorf("ask for the balance: %w", err)
	}
	if console.Waits(c) {
		err = a.awaitBalance(c, cl, &b)
	}
	switch {
	case err != nil:
		return err
	case console.Format(c) == console.FormatJSON:
		return a.WriteJSON(b)
	case !c.Bool("dry-run"):
		b.Plan = nil
	}
	return a.printBalance(&b)
}

// awaitBalance updates b until the balancer has nothing left to do. The settling time waits for further new nodes. An
// operator who waits for the balance has started them all, so the command skips that time.
func (a *app) awaitBalance(c *cli.Context, cl *client.Client, b *api.Balance) error {
	maySkipSettling := !c.Bool("dry-run")

	return await.Moves(c.Context, a, console.Timeout(c), func(ctx context.Context) (string, error) {
		if maySkipSettling && b.Enabled && b.Settling {
			// After another error, the next look tries again. A client that may only read waits for the settling time.
			err := cl.SetBalance(ctx, api.BalanceSettings{SkipSettling: true})
			maySkipSettling = api.CodeOf(err) != api.CodeForbidden
		}

		return await.BalanceLeft(ctx, cl, b)
	})
}

func (a *app) printBalance(b *api.Balance) error {
	state := "on"
	switch {
	case !b.Enabled:
		state = "off"
	case b.Paused != "":
		state = "paused: " + b.Paused
	}
	head := fmt.Sprintf("balancer: %s\nrepair after: %s\ntables moving: %d, planned: %d\n", state, b.RepairAfter, b.Moving, b.Planned)
	if len(b.Blocked) > 0 {
		head += "blocked: " + strings.Join(b.Blocked, "\nblocked: ") + "\n"
	}
	if _, err := fmt.Fprintln(a.Stdout, escape.Lines(head)); err != nil {
		return err
	}
	rows := make([][]string, 0, len(b.Nodes))
	for _, n := range b.Nodes {
		state = "down"
		if n.Live {
			state = "live"
		}
		if n.Leaving {
			state += ", leaving"
		}
		rows = append(rows, []string{
			n.Node, state, phrase.OrDash(n.Zone), towards(await.MetaRole(n.Voter), await.MetaRole(n.PlannedVoter)),
			towards(strconv.Itoa(n.Replicas), strconv.Itoa(n.PlannedReplicas)), towards(bytesize.Text(n.Bytes), bytesize.Text(n.PlannedBytes)),
		})
	}
	return errors.Join(
		a.WriteTable([]string{"NODE", "STATE", "ZONE", "META", "REPLICAS", "SIZE"}, rows),
		listing.WriteTransfers(a.App, "MOVING", b.Moves, b.Moving),
		listing.WriteTransfers(a.App, "PLANNED", b.Plan, b.Planned),
	)
}

func towards(now, planned string) string {
	if now == planned {
		return now
	}
	return now + " -> " + planned
}
