package tables

import (
	"fmt"

	"github.com/urfave/cli/v2"

	"tidal/cmd/tidal/internal/shell"
	"tidal/node/api"
)

func (a *app) tablesCompactCommand() *cli.Command {
	return &cli.Command{
		Name:      "compact",
		Usage:     "discard a history table's past, to free its space",
		UsageText: "tidal tables compact NAME [--to VERSION] [--yes]",
		Description: "Current rows stay. Reads and watches of earlier versions get `compacted`, and this cannot be undone. The space\n" +
			"returns within about 2 minutes, also on a full disk. A version that is compacted already is no error.",
		Flags: append(shell.ConnectFlags(), shell.OutputFlag(),
			&cli.StringFlag{Name: "to", Usage: "keep the history from `VERSION` on", DefaultText: "the current version"},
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
	to, valid := api.ParsePosition(c.String("to"))
	if c.IsSet("to") && !valid {
		return shell.Usagef("--to: %q is not a version such as 2-1f3", c.String("to"))
	}
	cl, err := a.ConnectToChange(c)
	if err != nil {
		return err
	}
	defer cl.Close()
	// The version is fixed before the question, so that the writes during it keep their history.
	current, err := cl.CurrentVersion(c.Context, name)
	if api.CodeOf(err) == api.CodeNoHistory {
		err = shell.WithHint(err, "it needs no compaction: the space of its deleted rows returns by itself")
	}
	if err != nil {
		return fmt.Errorf("compact table %s: %w", name, err)
	}
	if !c.IsSet("to") {
		to = current
	}
	if err = a.Confirm(c, fmt.Sprintf("This discards the history of table %s before version %s, and cannot be undone.", name, to), name); err != nil {
		return err
	}
	done, err := cl.Compact(c.Context, name, to)
	if err != nil {
		return fmt.Errorf("compact table %s: %w", name, err)
	}
	a.Notef("table %s is compacted to version %s; the space returns within about 2 minutes", name, done.Version)
	if done.KeepsReplaced {
		a.Notef("below feature level 4, the rows that this version deleted or replaced keep their space: to free them, " +
			"run `tidal cluster finalize` (it cannot be undone), or change or delete one more row and compact again")
	}
	if shell.Format(c) == shell.FormatJSON {
		return a.WriteJSON(done)
	}
	return nil
}
