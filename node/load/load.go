package load

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"

	"tidal/node/api"
	"tidal/node/client"
	"tidal/node/kit/fault"
	"tidal/node/kit/files"
	"tidal/node/kit/inflight"
	"tidal/node/kit/phrase"
	"tidal/node/load/rowfile"
)

// batchBytes is the size of a batch, unless a single line is longer.
const batchBytes = 1 << 20

// Load writes the rows of one input into a table. Call Open, and then Send.
type Load struct {
	Table string
	Name  string // It is the path of the input, or "-" for stdin.
	Input rowfile.Options

	BatchLines     int // It is the most lines that a batch has.
	Whole          bool
	IdempotencyKey string
	// KeepsBatches means that the user relies on where the batches end, so the speed of the links must not move that.
	KeepsBatches bool

	Notes       phrase.Notes
	NewProgress func() phrase.Progress

	lines       io.Reader // It has the rows as JSON.
	opened      []*os.File
	temporary   string // It is the path of a file that Close must remove.
	client      *client.Client
	window      *inflight.Window
	parts       splitter
	result      Result
	partial     bool   // the input is a page that more rows follow
	historyOnly string // names the first row that only a history table takes
	hasHistory  bool   // the table is known to be one
	first       int    // number of the current batch's first line
	unit        string // of first
}

// Open opens the input, and checks all of it unless it is JSON from a pipe. Call Close afterwards, also if it fails.
func (l *Load) Open(ctx context.Context, stdin io.Reader) error {
	source := stdin
	var rereadable *os.File
	if l.Name == "-" {
		l.Name = "stdin"
	} else {
		f, err := files.Interruptible(ctx, func() (*os.File, error) {
			f, bad := os.Open(l.Name)
			return f, fault.WithCode(fault.Usage, bad)
		})
		if err != nil {
			return err
		}
		l.opened = append(l.opened, f)

		source = f
		info, err := f.Stat()
		isStream := err == nil && info.Mode()&(os.ModeNamedPipe|os.ModeSocket|os.ModeCharDevice) != 0 && l.Name != os.DevNull
		if !isStream {
			rereadable = f
		}
	}

	if err := l.prepare(ctx, source, rereadable); err != nil {
		return fmt.Errorf("%s, and nothing was sent: %w", l.Name, err)
	}
	return nil
}

// Close releases the files of the input. Its errors do not change the result of the load.
func (l *Load) Close() {
	for _, f := range l.opened {
		_ = f.Close()
	}
	if l.temporary != "" {
		_ = os.Remove(l.temporary)
	}
}

// prepare converts the input if it is not JSON, and validates it. file is the input if that can be read twice.
func (l *Load) prepare(ctx context.Context, source io.Reader, file *os.File) error {
	text, err := rowfile.Text(files.InterruptibleReader(ctx, source), l.Input.Encoding)
	if err == nil && l.Input.Format == "" {
		l.Input.Format, err = rowfile.Detect(text)
	}

	switch {
	case err != nil:
	case l.Input.Format != rowfile.JSON:
		file, err = l.convert(text)
	case file == nil:
		l.lines = text
		return nil
	default:
		_, err = file.Seek(0, io.SeekStart)
	}
	if err != nil {
		return err
	}

	l.lines = file
	return l.validate(ctx, file)
}

// convert writes all rows of another program's file to a temporary one, so that nothing is sent if any is wrong, also
// from a pipe.
func (l *Load) convert(in *bufio.Reader) (*os.File, error) {
	lines, err := os.CreateTemp("", "tidal-load-")
	if err != nil {
		return nil, fault.WithHint(fmt.Errorf("make a temporary file: %w", err), "TMPDIR names their folder")
	}
	l.opened = append(l.opened, lines)
	if os.Remove(lines.Name()) != nil { // Windows removes no open file.
		l.temporary = lines.Name()
	}

	result, err := rowfile.Convert(lines, in, l.Input)
	if _, failed := lines.Seek(0, io.SeekStart); err != nil || failed != nil {
		return nil, errors.Join(err, failed)
	}

	for _, note := range result.Notes {
		l.Notes.Notef("%s: %s", l.Name, note)
	}
	l.unit = result.Unit
	return lines, nil
}

// validate parses a whole file, and returns to its start.
func (l *Load) validate(ctx context.Context, f *os.File) error {
	progress := l.NewProgress()
	rows := 0
	defer progress.End()
	err := l.each(files.InterruptibleReader(ctx, f), func(batch []rowfile.Row) error {
		rows += len(batch)
		progress.Show(l.Table+", checking the file", int64(rows))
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

// each calls f with the rows of each batch.
func (l *Load) each(r io.Reader, f func(rows []rowfile.Row) error) error {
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
func (l *Load) batch(in *bufio.Reader) (body []byte, n int, err error) {
	for {
		part, err := in.ReadSlice('\n')
		body = append(body, part...)
		if len(body) > api.MaxBatch {
			if l.Whole {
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
		if !l.Whole && (n == l.BatchLines || len(body) >= batchBytes) {
			return body, n, nil
		}
	}
}
