package rows

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/urfave/cli/v2"

	"tidal/cmd/tidal/internal/console"
	"tidal/node/api"
	"tidal/node/backup/revert"
	"tidal/node/client"
	"tidal/node/kit/bytesize"
	"tidal/node/kit/fault"
	"tidal/node/kit/plural"
	"tidal/roll/contexts"
)

// revertLevel is the feature level from which a transaction may be as large as a batch.
const revertLevel = 4

// largeRevert is the size from which an atomic revert gets a warning. It takes 1.7 s on links of 10 Mbit/s.
const largeRevert = 1 << 20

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
	out := revertOut{Table: table, Differences: []differenceOut{}}
	err = checkRevertLevel(c.Context, cl)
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
	return out.skippedError()
}

// skippedError fails a revert that has left rows as they are, other than those that --skip-changed has accepted.
func (o *revertOut) skippedError() error {
	skipped := o.Skipped - int64(len(o.Changed))
	if skipped == 0 {
		return nil
	}
	err := fmt.Errorf("table %s still differs from version %s in %s with a lease or a TTL", o.Table, o.To, plural.Count(skipped, "row"))
	return fault.WithHint(fault.WithCode(fault.Degraded, err), "`tidal rows get "+o.Table+" KEY --at "+o.To.String()+"` prints the former value of a skipped row")
}

func checkRevertLevel(ctx context.Context, cl *client.Client) error {
	level, err := cl.Level(ctx)
	if err != nil || level.Level >= revertLevel {
		return err
	}
	return fault.WithHint(fault.WithCode(fault.Refused, fmt.Errorf("it needs feature level %d, and the cluster has level %d", revertLevel, level.Level)),
		"upgrade all nodes and run `tidal cluster finalize` (it cannot be undone), or pipe `tidal rows list --at VERSION -o ndjson` into `tidal rows load`")
}

// revert shows the difference, asks, and writes it.
func (a *app) revert(c *cli.Context, r *revert.Revert, out *revertOut) error {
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
	what += describeRevisions(&out.parts, r.InParts)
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
	out.record(&done)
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

// describeRevisions returns the sentences that warn of a revert in several revisions, or in a single large one.
func describeRevisions(parts *revert.Parts, inParts bool) string {
	switch {
	case parts.Count > 1:
		return fmt.Sprintf(" It takes at least %d revisions, so it is not atomic.", parts.Count)
	case inParts:
		return " It may take several revisions, so it is not atomic."
	case parts.Bytes() >= largeRevert:
		return fmt.Sprintf(" It is one revision of %s. If the links between the nodes are slower than 100 Mbit/s, "+
			"other writes can fail behind it; --in-parts avoids that, but is not atomic.", bytesize.Text(int64(parts.Bytes())))
	}
	return ""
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

// revertOut counts the differences, and is the JSON output.
type revertOut struct {
	Table       string          `json:"table"`
	To          api.Version     `json:"to"`
	From        api.Version     `json:"from"`
	Version     api.Version     `json:"version,omitzero"` // absent if nothing was written
	Puts        int64           `json:"puts"`
	Deletes     int64           `json:"deletes"`
	Skipped     int64           `json:"skipped"`
	Differences []differenceOut `json:"differences"`
	Changed     []differenceOut `json:"changed,omitempty"` // left out by --skip-changed, each with the action that it would have had

	parts revert.Parts
}

type differenceOut struct {
	Key       string `json:"key"`
	KeyBase64 []byte `json:"key_base64,omitempty"` // beside an empty Key, if the key is not UTF-8
	Action    string `json:"action"`
}

func (a *app) showDifferences(c *cli.Context, r *revert.Revert, out *revertOut) error {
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
			out.Differences = append(out.Differences, differenceOut{row.Key, row.KeyBase64, out.count(&d)})
		default:
			err = lines.add(out.count(&d), shownKey(d.Key, format), value(d.New), value(d.Old))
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

// count counts a difference, and returns the action for it.
func (o *revertOut) count(d *revert.Difference) string {
	if d.Skipped != "" {
		o.Skipped++
		return "skip: " + d.Skipped
	}
	o.parts.Add(d)
	if d.Old == nil {
		o.Deletes++
		return "delete"
	}
	o.Puts++
	return "put"
}

// record adds the result of the writes, and counts the rows that were left out as skipped.
func (o *revertOut) record(done *revert.Result) {
	o.Version = done.Version
	for i, d := range o.Differences {
		if _, changed := slices.BinarySearch(done.Changed, cmp.Or(d.Key, string(d.KeyBase64))); !changed {
			continue
		}
		if d.Action == "put" {
			o.Puts--
		} else {
			o.Deletes--
		}
		o.Skipped++
		o.Changed = append(o.Changed, d)
		o.Differences[i].Action = "skip: it has changed meanwhile"
	}
}
