package rows

import (
	"slices"
	"strconv"
	"strings"
	"unicode"

	"github.com/urfave/cli/v2"

	"tidal/cmd/tidal/internal/console"
	"tidal/node/api"
	"tidal/node/kit/fault"
	"tidal/node/kit/phrase"
	"tidal/node/load"
	"tidal/node/load/rowfile"
)

func (a *app) rowsLoadCommand() *cli.Command {
	return &cli.Command{
		Name:      "load",
		Usage:     "write rows from a file of JSON or CSV, or from a dump of Consul or etcd",
		UsageText: "tidal rows load TABLE FILE|- [--whole]",
		Description: `A line is {"key":"k","value":"text"}, {"key":"k","value_base64":"…"} or {"key":"k","delete":true}.` +
			"\nA value may be a number or a boolean, and a row for a history table may have \"ttl\":\"1h\".\n" +
			"A JSON array of such objects, a page from the HTTP API and the JSON of `tidal rows list` work too, also in\n" +
			"gzip. A file is validated first; a pipe is validated as it is sent. The rows are sent in order, in atomic\n" +
			"batches. If a batch fails, the error names the first line that was not applied.\n" +
			"A batch that is too large for the table's disks is split, except with --whole or --idempotency-key.\n" +
			"Batches begin small and stay small on slow links, unless you give one of those flags or --batch.\n" +
			"With --whole, all lines form one batch of up to " +
			strconv.Itoa(api.MaxChanges) + " lines and 8 MiB.\n" +
			"With --idempotency-key, the same file can be loaded again within 15 minutes; each batch is applied once.\n\n" +
			"CSV, TSV, one object such as {\"db/host\":\"x\"}, and the output of `consul kv export` and `etcdctl get -w json`\n" +
			"are recognised by their content. They are validated first, also from a pipe. CSV needs a header with the\n" +
			"columns key and value, or the flags below.",
		Flags: slices.Concat(console.RowFlags(), []cli.Flag{
			console.OutputFlag(),
			&cli.IntFlag{Name: "batch", Usage: "send `N` lines in each batch, up to " + strconv.Itoa(api.MaxChanges), Value: 1000},
			&cli.BoolFlag{Name: "whole", Usage: "apply all lines or none"},
			&cli.StringFlag{Name: "idempotency-key", Usage: "`KEY` that makes this load safe to repeat for 15 minutes"},
			&cli.StringFlag{Name: "format", Usage: "read the file as `FORMAT`: json, object, csv, tsv, consul or etcd", DefaultText: "by its content"},
		}, csvFlags()),
		Action: a.rowsLoad,
	}
}

func (a *app) rowsLoad(c *cli.Context) error {
	args, err := console.TableArgs(c, "TABLE", "FILE|-")
	if err != nil {
		return err
	}
	l := load.Load{
		Table:          args[0],
		Name:           args[1],
		BatchLines:     c.Int("batch"),
		Whole:          c.Bool("whole"),
		IdempotencyKey: c.String("idempotency-key"),
		Notes:          a,
		NewProgress:    func() phrase.Progress { return a.NewProgressLine() },
	}
	l.KeepsBatches = l.Whole || l.IdempotencyKey != "" || c.IsSet("batch")
	if l.Whole && c.IsSet("batch") {
		return fault.Usagef("rows load: --whole and --batch exclude each other")
	}
	if l.BatchLines < 1 || l.BatchLines > api.MaxChanges {
		return fault.Usagef("--batch: %d is not from 1 to %d", l.BatchLines, api.MaxChanges)
	}
	if room := api.MaxIdem - len("/") - 19; len(l.IdempotencyKey) > room {
		return fault.Usagef("--idempotency-key of a load has 1 to %d bytes", room)
	}
	if l.Input, err = dumpOptions(c); err != nil {
		return err
	}

	defer l.Close()
	if err = l.Open(c.Context, a.Stdin); err != nil {
		return err
	}
	cl, err := a.ConnectToChange(c)
	if err != nil {
		return err
	}
	defer cl.Close()

	out, err := l.Send(c.Context, cl)
	if err != nil {
		return err
	}
	if console.Format(c) == console.FormatJSON {
		return a.WriteJSON(out)
	}
	return a.WriteTable([]string{"TABLE", "CHANGES", "BATCHES", "VERSION"},
		[][]string{{out.Table, strconv.Itoa(out.Changes), strconv.Itoa(out.Batches), phrase.OrDash(out.Version)}})
}

// csvFlags returns the flags that apply only to CSV, and imply it.
func csvFlags() []cli.Flag {
	return []cli.Flag{
		&cli.StringFlag{Name: "key-column", Usage: "CSV: the `COLUMN` of the keys", DefaultText: "key, or 1 with --no-header"},
		&cli.StringFlag{Name: "value-column", Usage: "CSV: the `COLUMN` of the values", DefaultText: "value, or 2 with --no-header"},
		&cli.BoolFlag{Name: "no-header", Usage: "CSV: the first line is a row, and columns are numbered from 1"},
		&cli.StringFlag{Name: "separator", Usage: "CSV: the `CHARACTER` between cells, or tab", DefaultText: "the one of , ; | and tab that fits"},
		&cli.StringFlag{Name: "quoting", Usage: "CSV: the `WAY` in which cells are quoted: csv, backslash or none", DefaultText: "csv, unless TSV is ambiguous"},
		&cli.StringFlag{Name: "encoding", Usage: "CSV: the `NAME` of its encoding, such as windows-1252", DefaultText: "UTF-8, or UTF-16 with a byte order mark"},
	}
}

// dumpOptions reads --format and csvFlags.
func dumpOptions(c *cli.Context) (o rowfile.Options, err error) {
	o = rowfile.Options{
		Format: rowfile.Format(c.String("format")), Stated: c.IsSet("format"),
		KeyColumn: c.String("key-column"), ValueColumn: c.String("value-column"), NoHeader: c.Bool("no-header"),
		Quoting: rowfile.Quoting(c.String("quoting")),
	}
	if o.Format == "tsv" {
		o.Format = rowfile.CSV
		o.Separator = '\t'
	}
	if o.Stated && !slices.Contains([]rowfile.Format{rowfile.JSON, rowfile.CSV, rowfile.Consul, rowfile.Etcd, rowfile.Object}, o.Format) {
		return o, fault.WithHint(fault.Usagef("unknown --format %q", o.Format), "use json, object, csv, tsv, consul or etcd")
	}
	if !slices.Contains([]rowfile.Quoting{"", rowfile.Quotes, rowfile.Backslashes, rowfile.Verbatim}, o.Quoting) {
		return o, fault.WithHint(fault.Usagef("unknown --quoting %q", o.Quoting), "use csv, backslash or none")
	}
	for _, name := range console.FlagNames(csvFlags()) {
		if !c.IsSet(name) {
			continue
		}
		if o.Stated && o.Format != rowfile.CSV {
			return o, fault.Usagef("rows load: --%s is for CSV, and --format is %s", name, o.Format)
		}
		o.Format = rowfile.CSV
	}
	switch s := c.String("separator"); {
	case s == "":
	case s == "tab" || s == `\t`:
		o.Separator = '\t'
	case len(s) == 1 && s[0] <= unicode.MaxASCII && !strings.Contains("\"\r\n ", s):
		o.Separator = s[0]
	default:
		return o, fault.Usagef("--separator: %q is not tab, or one ASCII character other than a quote or a space", s)
	}
	if o.Encoding, err = rowfile.ParseEncoding(c.String("encoding")); err == nil {
		err = o.CheckColumns()
	}
	return o, fault.WithCode(fault.Usage, err)
}
