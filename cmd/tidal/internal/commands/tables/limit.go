package tables

import (
	"fmt"
	"strconv"

	"github.com/urfave/cli/v2"

	"tidal/cmd/tidal/internal/shell"
	"tidal/node/api"
	"tidal/node/config"
)

func (a *app) tablesLimitCommand() *cli.Command {
	return &cli.Command{
		Name:      "limit",
		Usage:     "raise the limits of a table's transactions, or restore them",
		UsageText: "tidal tables limit NAME [--txn-ops N] [--request-size SIZE]",
		Description: "The flags stand for etcd's --max-txn-ops and --max-request-bytes. A limit that is not named stays as it is. One value\n" +
			"has at most 1.5 MiB whatever the size of its request. It needs feature level 4; `tidal tables describe` shows the limits.",
		Flags: append(shell.ConnectFlags(),
			&cli.StringFlag{Name: "txn-ops", Usage: "`N` compares, and operations in a branch: 128 to 16384, or default"},
			&cli.StringFlag{Name: "request-size", Usage: "`SIZE` of the keys and values in a transaction: 1.5MiB to 16MiB, or default"},
			shell.OutputFlag()),
		Action: a.tablesLimit,
	}
}

func (a *app) tablesLimit(c *cli.Context) error {
	args, err := shell.TableArgs(c, "NAME")
	if err != nil {
		return err
	}
	var change api.LimitsChange
	number := func(text string) (int64, error) { return strconv.ParseInt(text, 10, 64) }
	if change.TxnOps, err = limitFlag(c, "txn-ops", number, api.DefaultTxnOps, api.MaxTxnOps); err != nil {
		return shell.WithHint(err, "give a number from 128 to 16384, or default")
	}
	if change.RequestBytes, err = limitFlag(c, "request-size", config.ParseSize, api.DefaultRequestBytes, api.MaxRequestBytes); err != nil {
		return shell.WithHint(err, "give a size from 1.5MiB to 16MiB, or default")
	}
	if change == (api.LimitsChange{}) {
		return shell.WithHint(shell.Usagef("tables limit: --txn-ops or --request-size is missing"), "`tidal tables describe "+args[0]+"` shows the limits")
	}
	cl, err := a.ConnectToChange(c)
	if err != nil {
		return err
	}
	defer cl.Close()
	table, err := cl.SetLimits(c.Context, args[0], change)
	if err != nil {
		return fmt.Errorf("change table %s: %w", args[0], err)
	}
	return a.printTable(shell.Format(c), table)
}

// limitFlag returns nil for a flag that is not given, and 0 for the default, which is also the least value.
func limitFlag(c *cli.Context, name string, parse func(string) (int64, error), least, most int64) (limit *int, _ error) {
	if !c.IsSet(name) {
		return limit, nil
	}
	text := c.String(name)
	n, err := parse(text)
	if text == "default" || (err == nil && n == least) {
		return new(0), nil
	}
	if err != nil || n < least || n > most {
		return nil, shell.Usagef("tables limit: --%s is %q", name, text)
	}
	return new(int(n)), nil
}
