package rows

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"unicode"

	"github.com/urfave/cli/v2"

	"tidal/cmd/tidal/internal/console"
	"tidal/node/kit/fault"
	"tidal/node/load/rowfile"
	"tidal/roll/contexts"
)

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

// recognise returns the text of a load's input, and sets its format unless the flags have.
func (l *load) recognise(r io.Reader) (*bufio.Reader, error) {
	in, err := rowfile.Text(r, l.dump.Encoding)
	if err == nil && l.dump.Format == "" {
		l.dump.Format, err = rowfile.Detect(in)
	}
	return in, err
}

// convert writes all rows of another program's file to a temporary one, so that nothing is sent if any is wrong, also
// from a pipe. done removes that file.
func (a *app) convert(l *load, in *bufio.Reader) (lines *os.File, done func(), err error) {
	if lines, err = os.CreateTemp("", "tidal-load-"); err != nil {
		return nil, nil, fault.WithHint(fmt.Errorf("make a temporary file: %w", err), "TMPDIR names their folder")
	}
	kept := os.Remove(lines.Name()) != nil // Windows removes no open file
	done = func() {
		_ = lines.Close()
		if kept {
			_ = os.Remove(lines.Name()) // the load has its own result
		}
	}
	result, err := rowfile.Convert(lines, in, l.dump)
	if _, failed := lines.Seek(0, io.SeekStart); err != nil || failed != nil {
		done()
		return nil, nil, fault.WithHint(errors.Join(err, failed), contexts.HintOf(err))
	}
	for _, note := range result.Notes {
		a.Notef("%s: %s", l.name, note)
	}
	l.unit = result.Unit
	return lines, done, nil
}
