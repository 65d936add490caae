package tables

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"tidal/cmd/tidal/internal/console"
	"tidal/cmd/tidal/internal/listing"
	"tidal/node/api"
	"tidal/node/client"
	"tidal/node/kit/duration"
	"tidal/node/kit/fault"
	"tidal/node/kit/phrase"
	"tidal/roll/impact"
)

func (a *app) tablesHistoryCommand() *cli.Command {
	return &cli.Command{
		Name:      "history",
		Usage:     "turn a table's history on, or change how long it is kept",
		UsageText: "tidal tables history NAME [RETENTION] [--keep DURATION] [--yes]\ntidal tables history --default --keep DURATION [--yes]",
		Description: "A history table counts revisions, and has watches, transactions, leases and the etcd API. RETENTION is the time\n" +
			"for which past revisions are kept, above 10m, or \"manual\" if only clients compact. The table keeps its rows and is\n" +
			"served throughout. History cannot be turned off again.\n\n" +
			"After a client's compaction, the table keeps its revisions for `rows log`, `rows revert`, --at and the archive: for\n" +
			"the retention, for 1h with \"manual\", or as --keep says. Watches and etcd's clients see the compaction as usual.\n" +
			"The command asks before it shortens a history.",
		Flags: append(console.ConnectFlags(), console.OutputFlag(),
			&cli.StringFlag{Name: "keep", Usage: "keep compacted revisions until they have this `DURATION` as their age: up to 365d, 0, or default"},
			&cli.BoolFlag{Name: "default", Usage: "set the default of --keep for all history tables, also for the existing ones"},
			&cli.BoolFlag{Name: "yes", Usage: "skip the confirmation"}),
		Action: a.tablesHistory,
	}
}

func (a *app) tablesHistory(c *cli.Context) error {
	change, err := keepChange(c)
	if err != nil {
		return err
	}
	if c.Bool("default") {
		return a.keepAll(c, change)
	}
	retention := "RETENTION"
	if change.Keep != nil {
		retention = "[RETENTION]"
	}
	args, err := console.TableArgs(c, "NAME", retention)
	if err != nil {
		return err
	}
	var history api.History
	if len(args) > 1 {
		history = api.History(args[1])
		if _, err = history.Retention(); err != nil {
			return fault.WithCode(fault.Usage, err)
		}
	}
	cl, err := a.ConnectToChange(c)
	if err != nil {
		return err
	}
	defer cl.Close()
	if err = a.confirmShorterHistory(c, cl, impact.HistoryChange{Table: args[0], History: history, Limits: change}); err != nil {
		return err
	}
	table, err := setHistory(c.Context, cl, args[0], history, change)
	if err != nil {
		return fmt.Errorf("set the history of table %s: %w", args[0], err)
	}
	return a.printTable(console.Format(c), table)
}

// setHistory applies the settings that are not zero. The one that can be undone comes first.
func setHistory(ctx context.Context, cl *client.Client, name string, history api.History, change api.LimitsChange) (table api.Table, err error) {
	if history == "" {
		_, err = cl.CurrentVersion(ctx, name)
	}
	if api.CodeOf(err) == api.CodeNoHistory {
		return table, err
	}
	if change.Keep != nil {
		table, err = cl.SetLimits(ctx, name, change)
	}
	if err != nil || history == "" {
		return table, err
	}
	return cl.SetHistory(ctx, name, history)
}

func (a *app) keepAll(c *cli.Context, change api.LimitsChange) error {
	if _, err := console.Args(c); err != nil {
		return err
	}
	if change.Keep == nil {
		return fault.Usagef("tables history: --default needs --keep")
	}
	cl, err := a.ConnectToChange(c)
	if err != nil {
		return err
	}
	defer cl.Close()

	// A cluster stores no default of none, and its tables would then keep their retention. A second frees the same space.
	if *change.Keep == api.NoLimit {
		change.Keep = new(1)
	}
	if err = a.confirmShorterHistory(c, cl, impact.HistoryChange{Limits: change}); err != nil {
		return err
	}
	return a.limitAll(c, cl, change)
}

// confirmShorterHistory asks before a change that discards revisions.
func (a *app) confirmShorterHistory(c *cli.Context, cl *client.Client, change impact.HistoryChange) error {
	losses, err := change.Losses(c.Context, cl)
	if err != nil {
		return fmt.Errorf("read the present history: %w", err)
	}
	if len(losses) == 0 {
		return nil
	}

	question := "This discards older revisions, and cannot be undone: " + phrase.FirstFew(losses) + "."
	return a.Confirm(c, question, cmp.Or(change.Table, "all"))
}

// keepChange reads --keep.
func keepChange(c *cli.Context) (api.LimitsChange, error) {
	text := c.String("keep")
	keep, err := duration.Parse(text)
	switch {
	case !c.IsSet("keep"):
		return api.LimitsChange{}, nil
	case strings.EqualFold(text, "default"):
		return api.LimitsChange{Keep: new(0)}, nil
	case strings.EqualFold(text, "none"), err == nil && keep == 0:
		return api.LimitsChange{Keep: new(api.NoLimit)}, nil
	case err != nil || keep < time.Second || keep > api.MaxKeep*time.Second:
		return api.LimitsChange{}, console.BadDuration(c, "keep", "a duration from 1s to 365d, 0, or default")
	}
	return api.LimitsChange{Keep: new(int(keep / time.Second))}, nil
}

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
