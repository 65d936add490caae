package tables

import (
	"fmt"

	"github.com/urfave/cli/v2"

	"tidal/cmd/tidal/internal/console"
	"tidal/node/api"
	"tidal/node/kit/fault"
	"tidal/roll/impact"
)

func (a *app) tablesReadOnlyCommand() *cli.Command {
	return &cli.Command{
		Name:      "read-only",
		Usage:     "make a table refuse writes, or take them again",
		UsageText: "tidal tables read-only NAME on|off",
		Description: "A read-only table serves reads and watches, and its rows do not change. Its leases cannot be renewed, and expire\n" +
			"only when it takes writes again.",
		Flags:  append(console.ConnectFlags(), console.OutputFlag()),
		Action: a.tablesReadOnly,
	}
}

func (a *app) tablesReadOnly(c *cli.Context) error {
	args, err := console.TableArgs(c, "NAME", "on|off")
	if err != nil {
		return err
	}
	name := args[0]
	setting := args[1]
	if setting != "on" && setting != "off" {
		return fault.Usagef("tables read-only: the setting is %q: want on or off", setting)
	}
	cl, err := a.ConnectToChange(c)
	if err != nil {
		return err
	}
	defer cl.Close()
	if setting == "on" {
		impact.WarnOfRefusals(c.Context, a, cl, func(t api.ClientTraffic) bool { return t.Table == name && t.Writes > 0 })
	}
	table, err := cl.SetReadOnly(c.Context, name, setting == "on")
	if err != nil {
		return fmt.Errorf("change table %s: %w", name, err)
	}
	return a.printTable(console.Format(c), table)
}
