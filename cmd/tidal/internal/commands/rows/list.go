package rows

import (
	"fmt"
	"strconv"

	"github.com/urfave/cli/v2"

	"tidal/cmd/tidal/internal/shell"
	"tidal/node/api"
	"tidal/node/client"
	"tidal/node/unstable/clip"
)

func (a *app) rowsListCommand() *cli.Command {
	return &cli.Command{
		Name:      "list",
		Usage:     "print rows in the order of their keys",
		UsageText: "tidal rows list TABLE [--prefix P] [--limit N] [--keys-only] [--count] [--at MOMENT] [-o wide|json|ndjson]",
		Description: "Rows are read in pages; each page is a consistent snapshot. -o ndjson prints the input format of `tidal\n" +
			"rows load`. The table format shortens long values, and -o wide does not. Binary keys and values are\n" +
			"quoted; in JSON, binary values are base64.\n\n" +
			"--count prints only the number of rows. In a history table, --at shows all rows at one moment.\n\n" + shell.MomentsText,
		Flags: append(shell.RowFlags(), shell.ConsistencyFlag(), shell.FormatFlag(shell.FormatTable, shell.FormatWide, shell.FormatJSON, shell.FormatLines),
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
	args, err := shell.TableArgs(c, "TABLE")
	if err != nil {
		return err
	}
	format := shell.Format(c)
	read, err := shell.ReadOptions(c)
	if err != nil {
		return err
	}
	o := client.ScanOptions{
		Prefix: c.String("prefix"), From: c.String("from"), To: c.String("to"), After: c.String("after"),
		Limit: c.Int("limit"), Local: read.Local, KeysOnly: c.Bool("keys-only"),
	}
	if o.Limit < 0 {
		return shell.Usagef("--limit: %d is less than 0", o.Limit)
	}
	if c.Bool("count") && (o.Limit > 0 || o.KeysOnly) {
		return shell.Usagef("--count excludes --limit and --keys-only")
	}
	at, err := shell.Moment(c, "at")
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
	l := a.newRowLister(args[0], format, o.KeysOnly)
	for row, err := range cl.Rows(c.Context, args[0], o) {
		if err == nil {
			err = l.add(&row)
		}
		if err != nil {
			return fmt.Errorf("list the rows of table %s: %w", args[0], err)
		}
	}
	return l.finish()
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

// rowLister prints rows as they arrive.
type rowLister struct {
	a        *app
	table    string
	format   string
	keysOnly bool
	rows     []rowOut
	lines    blockTable
}

func (a *app) newRowLister(table, format string, keysOnly bool) *rowLister {
	headings := []string{"KEY", "VALUE"}
	if format == shell.FormatWide {
		headings = []string{"KEY", "VERSION", "SIZE", "VALUE"}
	}
	if keysOnly {
		headings = headings[:len(headings)/2]
	}
	return &rowLister{a: a, table: table, format: format, keysOnly: keysOnly, lines: blockTable{a: a, headings: headings}}
}

func (l *rowLister) add(row *api.Row) error {
	if l.keysOnly {
		return l.addKey(row)
	}
	switch l.format {
	case shell.FormatLines:
		_, err := l.a.Stdout.Write(api.AppendChange(nil, &api.Change{Key: row.Key, Value: row.Value}))
		return err
	case shell.FormatJSON:
		out := namedRow(l.table, row.Key, row.Version)
		out.Size = new(int64(len(row.Value)))
		out.setValue(row.Value)
		l.rows = append(l.rows, out)
		return nil
	case shell.FormatWide:
		return l.lines.add(shell.Printable(row.Key), row.Version.String(), strconv.Itoa(len(row.Value)), shownValue(row.Value, l.format))
	}
	return l.lines.add(shell.Printable(row.Key), shownValue(row.Value, l.format))
}

// shownValue returns a value for a table's cell. Only the wide format has all of a long one.
func shownValue(value []byte, format string) string {
	if format == shell.FormatWide {
		return shell.Printable(string(value))
	}
	return shell.Clipped(shell.Printable(string(value)))
}

// shownKey is shownValue for a key of the log or of a difference. Ordinary keys are never shortened.
func shownKey(key, format string) string {
	const longest = 256
	if format == shell.FormatWide {
		return shell.Printable(key)
	}
	return clip.Marked(shell.Printable(key), longest)
}

// addKey is add for a row without its value. No format can be loaded as a row with an empty value.
func (l *rowLister) addKey(row *api.Row) error {
	switch l.format {
	case shell.FormatLines:
		line, _ := api.HistoryRow{Key: row.Key, Version: row.Version}.MarshalJSON() // never fails
		_, err := l.a.Stdout.Write(append(line, '\n'))
		return err
	case shell.FormatJSON:
		l.rows = append(l.rows, namedRow(l.table, row.Key, row.Version))
		return nil
	case shell.FormatWide:
		return l.lines.add(shell.Printable(row.Key), row.Version.String())
	}
	return l.lines.add(shell.Printable(row.Key))
}

// finish prints the rows that are still buffered.
func (l *rowLister) finish() error {
	switch l.format {
	case shell.FormatLines:
		return nil
	case shell.FormatJSON:
		return l.a.WriteJSON(map[string][]rowOut{"rows": append([]rowOut{}, l.rows...)})
	}
	return l.lines.flush()
}
