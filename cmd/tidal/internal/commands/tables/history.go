package tables

import (
	"fmt"

	"github.com/urfave/cli/v2"

	"tidal/cmd/tidal/internal/shell"
	"tidal/node/api"
)

func (a *app) tablesHistoryCommand() *cli.Command {
	return &cli.Command{
		Name:      "history",
		Usage:     "turn a table's history on, or change its retention",
		UsageText: "tidal tables history NAME RETENTION",
		Description: "A history table counts revisions, and has watches, transactions, leases and the etcd API. RETENTION is the time\n" +
			"for which past revisions are kept, above 10m, or \"manual\" if only clients compact. The table keeps its rows and is\n" +
			"served throughout. History cannot be turned off again, and needs feature level 3.",
		Flags:  append(shell.ConnectFlags(), shell.OutputFlag()),
		Action: a.tablesHistory,
	}
}

func (a *app) tablesHistory(c *cli.Context) error {
	args, err := shell.TableArgs(c, "NAME", "RETENTION")
	if err != nil {
		return err
	}
	name, history := args[0], api.History(args[1])
	if _, err = history.Retention(); err != nil {
		return shell.WithCode(shell.ExitUsage, err)
	}
	cl, err := a.ConnectToChange(c)
	if err != nil {
		return err
	}
	defer cl.Close()
	table, err := cl.SetHistory(c.Context, name, history)
	if err != nil {
		return fmt.Errorf("set the history of table %s: %w", name, err)
	}
	return a.printTable(shell.Format(c), table)
}
