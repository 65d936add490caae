package rows

import (
	"errors"
	"fmt"

	"github.com/urfave/cli/v2"

	"tidal/cmd/tidal/internal/console"
	"tidal/node/api"
	"tidal/node/backup/revert"
	"tidal/node/kit/fault"
	"tidal/node/kit/plural"
	"tidal/roll/contexts"
)

func (a *app) rowsRevertCommand() *cli.Command {
	return &cli.Command{
		Name:      "revert",
		Usage:     "put rows of a history table back as they were",
		UsageText: "tidal rows revert TABLE [KEY] [--prefix P] --to MOMENT [--skip-changed] [--in-parts] [--dry-run] [--yes]",
		Description: "Shows the difference, asks, and writes it as a new revision, which watches see and which can be reverted in turn.\n" +
			"If a row changes meanwhile, it is named and not overwritten, and the exit code is 7; --skip-changed reverts the\n" +
			"others. Rows of locks, and rows whose leases have ended, are listed and skipped, and the exit code is 10.\n" +
			"Up to 10,000 rows and 8 MiB of JSON are atomic, unless --skip-changed keeps meeting further changes. On slow\n" +
			"links between the nodes, other writes wait behind a large revision;\n" +
			"--in-parts gives up the atomicity to avoid that.\n\n" + console.MomentsText,
		Flags: append(console.RowFlags(), console.FormatFlag(console.FormatTable, console.FormatWide, console.FormatJSON),
			&cli.StringFlag{Name: "prefix", Usage: "only keys that begin with `P`"},
			&cli.StringFlag{Name: "to", Usage: "the `MOMENT` to go back to"},
			&cli.BoolFlag{Name: "skip-changed", Usage: "leave out the rows that change meanwhile, and name them"},
			&cli.BoolFlag{Name: "in-parts", Usage: "write several small revisions, which do not delay other writes"},
			&cli.BoolFlag{Name: "dry-run", Usage: "only show the difference"},
			&cli.BoolFlag{Name: "yes", Usage: "skip the confirmation"},
		),
		Action: a.rowsRevert,
	}
}

func (a *app) rowsRevert(c *cli.Context) error {
	table, key, err := keyOrPrefix(c)
	switch {
	case err != nil:
		return err
	case !c.IsSet("to"):
		return fault.WithHint(fault.Usagef("rows revert: --to is missing"), "`tidal rows log "+table+"` shows the versions and their times")
	case console.Format(c) == console.FormatJSON && !c.Bool("yes") && !c.Bool("dry-run"):
		return fault.Usagef("rows revert: --output json needs --yes or --dry-run, because it prints the difference last")
	case c.IsSet("prefix") && c.String("prefix") == "":
		return fault.WithHint(fault.Usagef("--prefix is empty, which would revert every row"), "leave --prefix out to revert the whole table")
	}
	to, err := console.Moment(c, "to")
	if err != nil {
		return err
	}
	cl, err := a.ConnectToChange(c)
	if err != nil {
		return err
	}
	defer cl.Close()
	r := &revert.Revert{
		Client:      cl,
		Table:       table,
		Key:         key,
		Prefix:      c.String("prefix"),
		SkipChanged: c.Bool("skip-changed"),
		InParts:     c.Bool("in-parts"),
	}
	out := revert.Summary{Table: table, Differences: []revert.SummaryRow{}}
	err = revert.CheckLevel(c.Context, cl)
	if err == nil {
		r.To, err = a.resolve(c.Context, cl, table, to)
	}
	if err == nil {
		r.From, err = cl.CurrentVersion(c.Context, table)
	}
	if err == nil {
		err = a.revert(c, r, &out)
	}
	if api.CodeOf(err) == api.CodeCompacted && r.To != (api.Version{}) { // for a time, the node knows whether a version would work
		err = fault.WithHint(err, "`tidal backup restore ARCHIVE --to MOMENT --table "+table+" --as NAME` brings back older rows; "+
			"`tidal tables history "+table+" 24h` keeps more history")
	}
	if err != nil {
		return fmt.Errorf("revert table %s: %w", table, err)
	}
	out.To = r.To
	out.From = r.From
	if console.Format(c) == console.FormatJSON {
		err = a.WriteJSON(out)
	}
	if err != nil || c.Bool("dry-run") {
		return err
	}
	return out.SkippedError()
}

// revert shows the difference, asks, and writes it.
func (a *app) revert(c *cli.Context, r *revert.Revert, out *revert.Summary) error {
	err := a.showDifferences(c, r, out)
	if err != nil {
		return err
	}
	rows := out.Puts + out.Deletes
	if out.Skipped > 0 {
		a.Notef("skipped: %s", plural.Count(out.Skipped, "row"))
	}
	if rows+out.Skipped == 0 {
		if err = r.CheckSelection(c.Context); err != nil {
			return err
		}
	}
	if rows+out.Skipped == 0 && r.Key != "" {
		a.Notef("there is nothing to revert in the one row %s; --prefix names several", shownKey(r.Key, console.Format(c)))
		return nil
	}
	if rows == 0 {
		a.Notef("there is nothing to revert")
		return nil
	}
	what := fmt.Sprintf("This puts %s back and deletes %s, as table %s was at version %s.", plural.Count(out.Puts, "row"), plural.Count(out.Deletes, "row"), r.Table, r.To)
	what += revert.DescribeRevisions(&out.Parts, r.InParts)
	if r.SkipChanged {
		what += " Rows that change meanwhile are left out, which may take further revisions."
	}
	if c.Bool("dry-run") || c.Bool("yes") {
		a.Notef("%s", what)
	}
	if c.Bool("dry-run") {
		a.Notef("nothing was written")
		return nil
	}
	if err = a.Confirm(c, what, r.Table); err != nil {
		return err
	}
	progress := a.NewProgressLine()
	progress.SetTotal(r.Table, rows)
	done, err := r.Write(c.Context, func(written int64) { progress.Show(r.Table, written) })
	progress.End()
	for _, key := range done.Changed {
		a.Notef("changed meanwhile, and not reverted: %s", shownKey(key, console.Format(c)))
	}
	if err != nil {
		return revertError(err, done, r.To)
	}
	out.Record(&done)
	if done.Rows == 0 {
		a.Notef("nothing was written: every row has changed meanwhile")
		return nil
	}
	if len(done.Changed) > 0 {
		a.Notef("left out %s; the others took %s", plural.Count(len(done.Changed), "row"), plural.Count(done.Revisions, "revision"))
	}
	a.Notef("reverted %s at version %s; `--to %s` undoes this", plural.Count(done.Rows, "row"), done.Version, r.From)
	return nil
}

func revertError(err error, done revert.Result, to api.Version) error {
	again := fmt.Sprintf("run the command again with `--to %s`: it shows the difference that is left", to)
	switch code := api.CodeOf(err); {
	case errors.Is(err, revert.ErrChanged):
		err = fault.WithHint(fault.WithCode(fault.Refused, err), again+"; --skip-changed leaves out the rows that keep changing")
	case code == api.CodeTableFull:
		err = fault.WithHint(err, "raise the limit with `tidal tables limit TABLE --size SIZE`; a compaction would discard the rows that you want back")
	case code == api.CodeDiskFull:
		err = fault.WithHint(err, "make room in another table or on the disks; a compaction of this table would discard the rows that you want back")
	case code == api.CodeOutcomeUnknown, code != api.CodeForbidden && contexts.HintOf(err) == "":
		err = fault.WithHint(err, again)
	}
	if done.Rows == 0 && api.CodeOf(err) != api.CodeOutcomeUnknown {
		return fmt.Errorf("nothing was written: %w", err)
	}
	return fmt.Errorf("after %s: %w", plural.Count(done.Rows, "row"), err)
}

func (a *app) showDifferences(c *cli.Context, r *revert.Revert, out *revert.Summary) error {
	format := console.Format(c)
	lines := blockTable{a: a, headings: []string{"ACTION", "KEY", "NOW", "THEN"}}
	value := func(row *api.Row) string {
		if row == nil {
			return "(no row)"
		}
		return shownValue(row.Value, format == console.FormatWide)
	}
	for d, err := range r.Differences(c.Context) {
		switch {
		case err != nil:
		case format == console.FormatJSON:
			row := namedRow(r.Table, d.Key, api.Version{})
			out.Differences = append(out.Differences, revert.SummaryRow{Key: row.Key, KeyBase64: row.KeyBase64, Action: out.Count(&d)})
		default:
			err = lines.add(out.Count(&d), shownKey(d.Key, format), value(d.New), value(d.Old))
		}
		if err != nil {
			return err
		}
	}
	if format == console.FormatJSON || out.Puts+out.Deletes+out.Skipped == 0 {
		return nil
	}
	return lines.flush()
}
