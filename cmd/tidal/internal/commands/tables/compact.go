package tables

import (
	"fmt"

	"github.com/urfave/cli/v2"

	"tidal/cmd/tidal/internal/shell"
	"tidal/cmd/tidal/internal/view"
	"tidal/node/api"
)

func (a *app) tablesCompactCommand() *cli.Command {
	return &cli.Command{
		Name:      "compact",
		Usage:     "discard a history table's past, to free its space",
		UsageText: "tidal tables compact NAME [--to MOMENT] [--yes]",
		Description: "Current rows stay. Reads and watches of earlier versions get `compacted`, and this cannot be undone. The space\n" +
			"returns within about 2 minutes, also on a full disk. A version that is compacted already is no error.\n\n" + shell.MomentsText,
		Flags: append(shell.ConnectFlags(), shell.OutputFlag(),
			&cli.StringFlag{Name: "to", Usage: "keep the history from `MOMENT` on", DefaultText: "the current version"},
			&cli.BoolFlag{Name: "yes", Usage: "skip the confirmation"}),
		Action: a.tablesCompact,
	}
}

func (a *app) tablesCompact(c *cli.Context) error {
	args, err := shell.TableArgs(c, "NAME")
	if err != nil {
		return err
	}
	name := args[0]
	at, err := shell.Moment(c, "to")
	if err != nil {
		return err
	}
	cl, err := a.ConnectToChange(c)
	if err != nil {
		return err
	}
	defer cl.Close()
	// The version is fixed before the question, so that the writes during it keep their history.
	found, err := at.Resolve(c.Context, cl, name)
	if api.CodeOf(err) == api.CodeNoHistory {
		err = shell.WithHint(err, "it needs no compaction: the space of its deleted rows returns by itself")
	}
	if err != nil {
		return fmt.Errorf("compact table %s: %w", name, err)
	}
	to := found.Version
	if err = a.Confirm(c, fmt.Sprintf("This discards the history of table %s before version %s, and cannot be undone.", name, to), name); err != nil {
		return err
	}
	done, err := cl.Compact(c.Context, name, to)
	if err != nil {
		return fmt.Errorf("compact table %s: %w", name, err)
	}
	if table, unknown := cl.Table(c.Context, name); unknown == nil && table.InForce.Keep > 0 {
		a.Notef("table %s is compacted to version %s, and keeps its history for %s; `tidal tables history %[1]s --keep 0` frees that space",
			name, done.Version, view.Keep(table.InForce.Keep))
	} else {
		a.Notef("table %s is compacted to version %s; the space returns within about 2 minutes", name, done.Version)
	}
	if done.KeepsReplaced {
		a.Notef("below feature level 4, the rows that this version deleted or replaced keep their space: to free them, " +
			"run `tidal cluster finalize` (it cannot be undone), or change or delete one more row and compact again")
	}
	if shell.Format(c) == shell.FormatJSON {
		return a.WriteJSON(done)
	}
	return nil
}
