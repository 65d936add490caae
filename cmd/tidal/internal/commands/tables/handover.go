package tables

import (
	"fmt"

	"github.com/urfave/cli/v2"

	"tidal/cmd/tidal/internal/console"
	"tidal/node/api"
	"tidal/node/kit/fault"
	"tidal/roll/contexts"
)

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
