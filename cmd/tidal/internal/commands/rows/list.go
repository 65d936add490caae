package rows

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"time"

	"github.com/urfave/cli/v2"

	"tidal/cmd/tidal/internal/console"
	"tidal/node/api"
	"tidal/node/client"
	"tidal/node/kit/clip"
	"tidal/node/kit/escape"
	"tidal/node/kit/fault"
	"tidal/node/kit/phrase"
	"tidal/node/load"
)

func (a *app) rowsListCommand() *cli.Command {
	return &cli.Command{
		Name:      "list",
		Usage:     "print rows in the order of their keys",
		UsageText: "tidal rows list TABLE [--prefix P] [--limit N] [--keys-only] [--count] [--at MOMENT] [-o wide|json|ndjson]",
		Description: "A history table is listed at one version: the current one, or that of --at. Another table may change between\n" +
			"two pages of the list. -o ndjson and -o json print the input of `tidal rows load`, with the TTL of each row\n" +
			"that expires. On a terminal, the table format shortens long values. Binary keys and values are quoted; in\n" +
			"JSON, they are base64.\n\n" +
			"--count prints only the number of rows.\n\n" + console.MomentsText,
		Flags: append(console.RowFlags(), console.ConsistencyFlag(), console.FormatFlag(console.FormatTable, console.FormatWide, console.FormatJSON, console.FormatLines),
			&cli.StringFlag{Name: "prefix", Usage: "only keys that begin with `P`"},
			&cli.StringFlag{Name: "from", Usage: "only keys from `KEY` on"},
			&cli.StringFlag{Name: "to", Usage: "only keys before `KEY`"},
			&cli.StringFlag{Name: "after", Usage: "only keys after `KEY`"},
			&cli.IntFlag{Name: "limit", Usage: "at most `N` rows; 0 for all"},
			&cli.BoolFlag{Name: "keys-only", Usage: "leave the values out"},
			&cli.BoolFlag{Name: "count", Usage: "print the number of rows instead"},
			atFlag(),
		),
		Action: a.rowsList,
	}
}

func (a *app) rowsList(c *cli.Context) error {
	args, err := console.TableArgs(c, "TABLE")
	if err != nil {
		return err
	}
	format := console.Format(c)
	read, err := console.ReadOptions(c)
	if err != nil {
		return err
	}
	o := client.ScanOptions{
		Prefix: c.String("prefix"), From: c.String("from"), To: c.String("to"), After: c.String("after"),
		Limit: c.Int("limit"), Local: read.Local, KeysOnly: c.Bool("keys-only"), OneVersion: true,
	}
	if o.Limit < 0 {
		return fault.Usagef("--limit: %d is less than 0", o.Limit)
	}
	if c.Bool("count") && (o.Limit > 0 || o.KeysOnly) {
		return fault.Usagef("--count excludes --limit and --keys-only")
	}
	at, err := console.Moment(c, "at")
	if err != nil {
		return err
	}
	cl, err := a.Connect(c)
	if err != nil {
		return err
	}
	defer cl.Close()
	if c.IsSet("at") {
		if o.At, err = a.resolve(c.Context, cl, args[0], at); err != nil {
			return fmt.Errorf("list the rows of table %s: %w", args[0], err)
		}
	}
	if c.Bool("count") {
		return a.rowsCount(c, cl, args[0], o)
	}
	if err = a.printRows(c.Context, cl, args[0], format, o); err != nil {
		return fmt.Errorf("list the rows of table %s: %w", args[0], err)
	}
	return nil
}

// printRows prints rows as they arrive, so that its memory does not grow with the table.
func (a *app) printRows(ctx context.Context, cl *client.Client, table, format string, o client.ScanOptions) error {
	// Without a limit, the client would ask for small pages.
	o.Limit = cmp.Or(o.Limit, math.MaxInt)

	printer := a.newRowPrinter(table, format, o.KeysOnly)
	lifetimes := load.LeaseLifetimes{Client: cl, Table: table}
	needsLifetimes := !o.KeysOnly && (format == console.FormatJSON || format == console.FormatLines)

	// The printer takes the row's address, so a variable of the loop would be allocated for each row.
	var row api.Row
	var err error
	for row, err = range cl.Rows(ctx, table, o) {
		var lifetime time.Duration
		if err == nil && needsLifetimes {
			lifetime, err = lifetimes.Of(ctx, row.Lease)
		}
		if err == nil {
			err = printer.add(&row, lifetime)
		}
		if err != nil {
			return err
		}
	}
	return printer.finish()
}

// rowsCount prints a number, which is also JSON.
func (a *app) rowsCount(c *cli.Context, cl *client.Client, table string, o client.ScanOptions) error {
	n, err := cl.Count(c.Context, table, o)
	if err != nil {
		return fmt.Errorf("count the rows of table %s: %w", table, err)
	}
	_, err = fmt.Fprintln(a.Stdout, n)
	return err
}

// showsWholeValues reports whether a table's cells have all of a long value. Only a person at a terminal is spared the rest.
func (a *app) showsWholeValues(format string) bool {
	return format == console.FormatWide || !console.IsTerminal(a.Stdout)
}

// shownValue returns a value for a table's cell.
func shownValue(value []byte, whole bool) string {
	if whole {
		return escape.Printable(string(value))
	}
	return phrase.Clipped(escape.Printable(string(value)))
}

// shownKey is shownValue for a key of the log or of a difference. Ordinary keys are never shortened.
func shownKey(key, format string) string {
	const longest = 256
	if format == console.FormatWide {
		return escape.Printable(key)
	}
	return clip.Marked(escape.Printable(key), longest)
}
