package tables

import (
	"context"
	"fmt"

	"github.com/urfave/cli/v2"

	"tidal/cmd/tidal/internal/console"
	"tidal/cmd/tidal/internal/listing"
	"tidal/node/api"
	"tidal/node/client"
	"tidal/node/kit/fault"
)

func (a *app) tablesCompactCommand() *cli.Command {
	return &cli.Command{
		Name:      "compact",
		Usage:     "discard a history table's past, to free its space",
		UsageText: "tidal tables compact NAME [--to MOMENT] [--yes]",
		Description: "Current rows stay. Reads and watches of earlier versions get `compacted`, and this cannot be undone. The space\n" +
			"returns within about 2 minutes, also on a full disk. A version that is compacted already is no error.\n\n" +
			"Only an admin frees the space early. After a writer's compaction, the table keeps its past for its retention.\n\n" + console.MomentsText,
		Flags: append(console.ConnectFlags(), console.OutputFlag(),
			&cli.StringFlag{Name: "to", Usage: "keep the history from `MOMENT` on", DefaultText: "the current version"},
			&cli.BoolFlag{Name: "yes", Usage: "skip the confirmation"}),
		Action: a.tablesCompact,
	}
}

func (a *app) tablesCompact(c *cli.Context) error {
	args, err := console.TableArgs(c, "NAME")
	if err != nil {
		return err
	}
	name := args[0]
	at, err := console.Moment(c, "to")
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
		err = fault.WithHint(err, "it needs no compaction: the space of its deleted rows returns by itself")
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
	a.Notef("table %s is compacted to version %s%s", name, done.Version, fateOfSpace(c.Context, cl, name, done.Version))
	if done.KeepsReplaced {
		a.Notef("below feature level 4, the rows that this version deleted or replaced keep their space: to free them, " +
			"run `tidal cluster finalize` (it cannot be undone), or change or delete one more row and compact again")
	}
	if console.Format(c) == console.FormatJSON {
		return a.WriteJSON(done)
	}
	return nil
}

// fateOfSpace returns the end of a sentence that says when the space of a table's history before a version returns.
func fateOfSpace(ctx context.Context, cl *client.Client, name string, compactedTo api.Version) string {
	const returnsSoon = "; the space returns within about 2 minutes"

	table, err := cl.Table(ctx, name)
	switch {
	case err != nil:
		return ""
	case table.InForce.Keep == 0:
		return returnsSoon
	case listing.KeepsOnPurpose(&table):
		return fmt.Sprintf(", and keeps its history for %s; `tidal tables history %s --keep 0` frees that space", listing.Keep(table.InForce.Keep), name)
	}

	// Only a read shows whether the node has taken the caller for an admin.
	before := api.Version{Table: compactedTo.Table, Index: compactedTo.Index - 1}
	_, err = cl.Page(ctx, name, client.ScanOptions{At: before, Limit: 1, KeysOnly: true})
	if before.Index == 0 || api.CodeOf(err) == api.CodeCompacted {
		return returnsSoon
	}
	return fmt.Sprintf(", and keeps its history for %s; an admin frees that space with `tidal tables compact %s`", listing.Keep(table.InForce.Keep), name)
}
