package tables

import (
	"fmt"
	"strconv"
	"strings"

	"github.com/urfave/cli/v2"

	"tidal/cmd/tidal/internal/console"
	"tidal/cmd/tidal/internal/listing"
	"tidal/node/api"
	"tidal/node/client"
	"tidal/node/config"
	"tidal/node/kit/fault"
	"tidal/roll/impact"
)

func (a *app) tablesLimitCommand() *cli.Command {
	return &cli.Command{
		Name:      "limit",
		Usage:     "set the limits of a table's size, rates and transactions, or the cluster's default for them",
		UsageText: "tidal tables limit NAME|--default [--size SIZE] [--writes N] [--reads N] [--txn-ops N] [--request-size SIZE]",
		Description: "A limit that is not named stays as it is, and without any the command shows the limits. The value `default` returns to\n" +
			"the cluster's default. The size counts keys, values and history; a table at that limit still takes deletes, compactions\n" +
			"and renewals. In the rates, a request counts once, and once more for each 4 KiB and each 100 rows that it visits.\n" +
			"--txn-ops and --request-size stand for etcd's --max-txn-ops and --max-request-bytes.",
		Flags: append(console.ConnectFlags(),
			&cli.BoolFlag{Name: "default", Usage: "set the default of all tables, also of the existing ones"},
			&cli.StringFlag{Name: "size", Usage: "`SIZE` of the table: 64KiB or more, none, or default"},
			&cli.StringFlag{Name: "writes", Usage: "`N` writes a second, none, or default"},
			&cli.StringFlag{Name: "reads", Usage: "`N` reads a second, none, or default"},
			&cli.StringFlag{Name: "txn-ops", Usage: "`N` compares, and operations in a branch: 128 to 16384, or default"},
			&cli.StringFlag{Name: "request-size", Usage: "`SIZE` of the keys and values in a transaction: 1.5MiB to 16MiB, or default"},
			console.OutputFlag()),
		Action: a.tablesLimit,
	}
}

func (a *app) tablesLimit(c *cli.Context) error {
	var args []string
	var err error
	if c.Bool("default") {
		_, err = console.Args(c)
	} else {
		args, err = console.TableArgs(c, "NAME")
	}
	if err != nil {
		return err
	}
	change, err := limitsChange(c)
	if err != nil {
		return err
	}
	cl, err := a.ConnectFor(c, change != api.LimitsChange{})
	if err != nil {
		return err
	}
	defer cl.Close()
	if change != (api.LimitsChange{}) {
		impact.WarnOfLimits(c.Context, a, cl, c.Args().First(), change)
	}
	if c.Bool("default") {
		return a.limitAll(c, cl, change)
	}
	return a.limitOne(c, cl, args[0], change)
}

func (a *app) limitOne(c *cli.Context, cl *client.Client, name string, change api.LimitsChange) error {
	if change == (api.LimitsChange{}) {
		table, err := tableWithState(c.Context, cl, name)
		if err != nil {
			return fmt.Errorf("describe table %s: %w", name, err)
		}
		return a.printLimits(c, &table)
	}
	table, err := cl.SetLimits(c.Context, name, change)
	if err != nil {
		return fmt.Errorf("change table %s: %w", name, err)
	}
	return a.printLimits(c, &table)
}

func (a *app) printLimits(c *cli.Context, t *api.Table) error {
	if console.Format(c) == console.FormatJSON {
		return a.WriteJSON(t)
	}
	return listing.WriteLimits(a.App, t)
}

func (a *app) limitAll(c *cli.Context, cl *client.Client, change api.LimitsChange) (err error) {
	var result api.DefaultsResult
	if change == (api.LimitsChange{}) {
		result.Defaults, err = cl.Defaults(c.Context)
	} else {
		result, err = cl.SetDefaults(c.Context, api.DefaultsChange{Limits: change})
	}
	if err != nil {
		return fmt.Errorf("the default limits: %w", err)
	}
	if console.Format(c) == console.FormatJSON {
		err = a.WriteJSON(result)
	} else {
		err = listing.WriteLimits(a.App, &api.Table{InForce: result.Defaults.Limits})
	}
	if err != nil {
		return err
	}
	return listing.Unconfirmed(result.Unconfirmed)
}

// limitFlag describes the flag of one limit.
type limitFlag struct {
	name        string
	parse       func(string) (int64, error)
	least, most int64
	removable   bool // it takes none
	hint        string
	into        **int
}

func limitsChange(c *cli.Context) (change api.LimitsChange, _ error) {
	number := func(text string) (int64, error) { return strconv.ParseInt(text, 10, 64) }
	const rate = "give a number from 1 to 1000000000, none, or default"
	for _, f := range []limitFlag{
		{"size", config.ParseSize, api.MinSizeLimit, api.MaxSizeLimit, true, "give a size from 64KiB to 1024TiB, none, or default", &change.Size},
		{"writes", number, 1, api.MaxRateLimit, true, rate, &change.Writes},
		{"reads", number, 1, api.MaxRateLimit, true, rate, &change.Reads},
		{"txn-ops", number, api.DefaultTxnOps, api.MaxTxnOps, false, "give a number from 128 to 16384, or default", &change.TxnOps},
		{"request-size", config.ParseSize, api.DefaultRequestBytes, api.MaxRequestBytes, false, "give a size from 1.5MiB to 16MiB, or default", &change.RequestBytes},
	} {
		if !c.IsSet(f.name) {
			continue
		}
		limit, err := f.read(c.String(f.name))
		if err != nil {
			return change, err
		}
		*f.into = &limit
	}
	return change, nil
}

func (f *limitFlag) read(text string) (int, error) {
	n, err := f.parse(text)
	switch {
	case strings.EqualFold(text, "default"):
		return 0, nil
	case strings.EqualFold(text, "none") && f.removable:
		return api.NoLimit, nil
	case err != nil || n < f.least || n > f.most:
		return 0, fault.WithHint(fault.Usagef("tables limit: --%s is %q", f.name, text), f.hint)
	}
	return int(n), nil
}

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
