package rows

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strconv"

	"github.com/urfave/cli/v2"

	"tidal/cmd/tidal/internal/console"
	"tidal/node/api"
	"tidal/node/client"
	"tidal/node/kit/fault"
	"tidal/node/kit/files"
	"tidal/node/kit/inflight"
	"tidal/node/kit/phrase"
	"tidal/node/load/rowfile"
	"tidal/roll/contexts"
)

// loadBytes is the size of a batch, unless a single line is longer.
const loadBytes = 1 << 20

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

// loadOut is the output of load.
type loadOut struct {
	Table   string `json:"table"`
	Changes int    `json:"changes"`
	Batches int    `json:"batches"`
	Version string `json:"version,omitempty"` // of the last batch
}

func (a *app) rowsLoad(c *cli.Context) error {
	args, err := console.TableArgs(c, "TABLE", "FILE|-")
	if err != nil {
		return err
	}
	l := load{table: args[0], name: args[1], lines: c.Int("batch"), whole: c.Bool("whole"), key: c.String("idempotency-key")}
	l.window = inflight.NewWindow()
	l.keepsBatches = l.whole || l.key != "" || c.IsSet("batch")
	if l.whole && c.IsSet("batch") {
		return fault.Usagef("rows load: --whole and --batch exclude each other")
	}
	if l.lines < 1 || l.lines > api.MaxChanges {
		return fault.Usagef("--batch: %d is not from 1 to %d", l.lines, api.MaxChanges)
	}
	if room := api.MaxIdem - len("/") - 19; len(l.key) > room {
		return fault.Usagef("--idempotency-key of a load has 1 to %d bytes", room)
	}
	if l.dump, err = dumpOptions(c); err != nil {
		return err
	}
	in, done, err := a.loadFrom(c.Context, &l)
	if err != nil {
		return err
	}
	defer done()
	if l.client, err = a.ConnectToChange(c); err != nil {
		return err
	}
	defer l.client.Close()
	l.out.Table = l.table
	progress := a.NewProgressLine()
	err = l.each(interruptible(c.Context, in), func(rows []rowfile.Row) error {
		defer func() { progress.Show(l.table, int64(l.out.Changes)) }()
		return a.sendBatch(c.Context, &l, rows)
	})
	progress.End()
	if err != nil {
		return fmt.Errorf("load %s: %s: %w", l.name, l.reached(err), err)
	}
	if l.partial {
		a.Notef("%s: the page has \"next\", so its table has more rows; `tidal rows list TABLE -o ndjson` prints them all", l.name)
	}
	if console.Format(c) == console.FormatJSON {
		return a.WriteJSON(l.out)
	}
	return a.WriteTable([]string{"TABLE", "CHANGES", "BATCHES", "VERSION"},
		[][]string{{l.table, strconv.Itoa(l.out.Changes), strconv.Itoa(l.out.Batches), phrase.OrDash(l.out.Version)}})
}

// loadFrom opens the input, and returns it as JSON.
func (a *app) loadFrom(ctx context.Context, l *load) (in io.Reader, done func(), err error) {
	if l.name == "-" {
		l.name = "stdin"
		in, done, err = a.prepare(ctx, l, a.Stdin, nil)
		return in, done, l.unsent(err)
	}
	f, err := files.Interruptible(ctx, func() (*os.File, error) {
		f, bad := os.Open(l.name)
		return f, fault.WithCode(fault.Usage, bad)
	})
	if err != nil {
		return nil, nil, err
	}
	regular := f
	if info, bad := f.Stat(); bad == nil && info.Mode()&(os.ModeNamedPipe|os.ModeSocket|os.ModeCharDevice) != 0 && l.name != os.DevNull {
		regular = nil // it can be read only once
	}
	in, release, err := a.prepare(ctx, l, f, regular)
	if err != nil {
		_ = f.Close() // it was only read
		return nil, nil, l.unsent(err)
	}
	return in, func() {
		release()
		_ = f.Close()
	}, nil
}

// prepare converts the input if it is not JSON, and validates it completely unless it is JSON from a pipe. file is the
// input if that can be read twice.
func (a *app) prepare(ctx context.Context, l *load, r io.Reader, file *os.File) (in io.Reader, done func(), err error) {
	text, err := l.recognise(interruptible(ctx, r))
	done = func() {}
	switch {
	case err != nil:
	case l.dump.Format != rowfile.JSON:
		file, done, err = a.convert(l, text)
	case file == nil:
		return text, done, nil
	default:
		_, err = file.Seek(0, io.SeekStart)
	}
	if err != nil {
		return nil, nil, err
	}
	if err = a.validate(ctx, l, file); err != nil {
		done()
		return nil, nil, err
	}
	return file, done, nil
}

// unsent describes an error that came before the first batch. It returns nil for nil.
func (l *load) unsent(err error) error {
	if err == nil {
		return nil
	}
	return fault.WithHint(fmt.Errorf("%s, and nothing was sent: %w", l.name, err), contexts.HintOf(err))
}

// validate parses a whole file, and returns to its start.
func (a *app) validate(ctx context.Context, l *load, f *os.File) error {
	progress := a.NewProgressLine()
	rows := 0
	defer progress.End()
	err := l.each(interruptible(ctx, f), func(batch []rowfile.Row) error {
		rows += len(batch)
		progress.Show(l.table+", checking the file", int64(rows))
		return l.inspect(batch)
	})
	if err != nil {
		return err
	}
	if rows == 0 && l.unit == "line" { // an empty list is complete, and an empty file may be a failed export
		return fault.WithHint(errors.New("it has no lines"), `a line is {"key":"k","value":"text"}`)
	}
	_, err = f.Seek(0, io.SeekStart)
	return err
}

// load is one run of `tidal rows load`.
type load struct {
	table, name string
	lines       int // limit for a batch
	whole       bool
	key         string
	dump        rowfile.Options
	client      *client.Client
	parts       splitter
	out         loadOut
	partial     bool   // the input is a page that more rows follow
	historyOnly string // names the first row that only a history table takes
	hasHistory  bool   // the table is known to be one
	first       int    // number of the current batch's first line
	unit        string // of first

	window *inflight.Window
	// keepsBatches means that the user relies on where the batches end, so the speed of the links must not move that.
	keepsBatches bool
}

// each calls f with the rows of each batch.
func (l *load) each(r io.Reader, f func(rows []rowfile.Row) error) error {
	l.first = 1
	in, err := rowfile.Lines(r)
	if err != nil {
		return err
	}
	for l.unit = cmp.Or(l.unit, in.Unit); ; {
		body, n, err := l.batch(in.Reader)
		end := errors.Is(err, io.EOF)
		if err != nil && !end {
			return err
		}
		next := l.first + n
		rows, err := parseRows(body, l.first)
		if err == nil && len(rows) > 0 {
			err = f(rows)
		}
		if err != nil || end {
			l.partial = in.Partial()
			return err
		}
		l.first = next
	}
}

// parseRows parses a batch whose first line has the number first.
func parseRows(body []byte, first int) ([]rowfile.Row, error) {
	lines := bytes.Split(body, []byte("\n"))
	rows := make([]rowfile.Row, 0, min(len(lines), api.MaxChanges))
	for i, line := range lines {
		if len(bytes.Trim(line, " \t\r")) == 0 {
			continue
		}
		if len(rows) == api.MaxChanges {
			return nil, fmt.Errorf("a batch has up to %d changes: load it without --whole", api.MaxChanges)
		}
		row, err := rowfile.ParseRow(line, first+i)
		if err != nil {
			return nil, err
		}
		rows = append(rows, row)
	}
	return rows, nil
}

// batch reads the next batch and counts its lines. It returns io.EOF with the last batch.
func (l *load) batch(in *bufio.Reader) (body []byte, n int, err error) {
	for {
		part, err := in.ReadSlice('\n')
		body = append(body, part...)
		if len(body) > api.MaxBatch {
			if l.whole {
				return nil, 0, fmt.Errorf("the input exceeds the batch limit of %d bytes: load it without --whole", api.MaxBatch)
			}
			return nil, 0, fmt.Errorf("%s %d exceeds the batch limit of %d bytes", l.unit, l.first+n, api.MaxBatch)
		}
		if errors.Is(err, bufio.ErrBufferFull) {
			continue
		}
		if err != nil {
			return body, n, err
		}
		n++
		if !l.whole && (n == l.lines || len(body) >= loadBytes) {
			return body, n, nil
		}
	}
}

// reached describes how far the load had come when err ended it.
func (l *load) reached(err error) string {
	done := strconv.Itoa(l.out.Changes) + " changes were done"
	if l.out.Changes == 1 {
		done = "1 change was done"
	}
	switch {
	case api.CodeOf(err) == api.CodeOutcomeUnknown:
		return fmt.Sprintf("%s; the outcome of the batch from %s %d on is unknown", done, l.unit, l.first)
	case l.first > 1:
		return fmt.Sprintf("%s, and nothing from %s %d on", done, l.unit, l.first)
	}
	return "nothing was done"
}
