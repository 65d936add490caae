package data

import (
	"bufio"
	"bytes"
	"cmp"
	"compress/gzip"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"

	"tidal/cmd/tidal/internal/dump"
	"tidal/cmd/tidal/internal/shell"
)

// loadInput is the input of a load, with one row on each line.
type loadInput struct {
	*bufio.Reader

	unit string // what the number of such a line is in the user's file: "line" or "row"
}

// textOf returns the input of a load decompressed, and as UTF-8 if it begins with a byte order mark.
func textOf(r io.Reader) (text *bufio.Reader, marked bool, err error) {
	in := bufio.NewReaderSize(r, loadBytes)
	if magic, _ := in.Peek(2); string(magic) == "\x1f\x8b" {
		plain, bad := gzip.NewReader(in)
		if bad != nil {
			return nil, false, gzipError(bad)
		}
		in = bufio.NewReaderSize(gzipReader{plain}, loadBytes)
	}
	return dump.Unmarked(in)
}

// linesOf returns the lines of a load in JSON. An array of rows, or a page of a scan with such an array in "rows", is
// read as one line for each row.
func linesOf(r io.Reader) (loadInput, error) {
	in, _, err := textOf(r)
	if err != nil {
		return loadInput{}, err
	}
	head, err := in.Peek(4096)
	if err != nil && !errors.Is(err, io.EOF) {
		return loadInput{}, err
	}
	rows, err := openArray(in, head)
	if rows == nil || err != nil {
		return loadInput{in, "line"}, err
	}
	return loadInput{bufio.NewReaderSize(rows, loadBytes), "row"}, nil
}

// gzipReader names gzip in the errors of its reader.
type gzipReader struct{ io.Reader }

func (g gzipReader) Read(p []byte) (int, error) {
	n, err := g.Reader.Read(p)
	return n, gzipError(err)
}

func gzipError(err error) error {
	if err == nil || errors.Is(err, io.EOF) || errors.Is(err, context.Canceled) {
		return err
	}
	return fmt.Errorf("the gzip data is damaged or cut off: %w", err)
}

// readerFunc is a function as an io.Reader.
type readerFunc func(p []byte) (int, error)

func (f readerFunc) Read(p []byte) (int, error) { return f(p) }

// interruptible returns a reader whose reads end with ctx, also those of a pipe.
func interruptible(ctx context.Context, r io.Reader) io.Reader {
	own := make([]byte, loadBytes) // an abandoned read must not write into the caller's buffer
	var ended error                // a terminal reports the end of its input only once
	return readerFunc(func(p []byte) (int, error) {
		if err := cmp.Or(ctx.Err(), ended); err != nil {
			return 0, err
		}
		n, err := shell.Interruptible(ctx, func() (int, error) { return r.Read(own[:min(len(p), len(own))]) })
		ended = err
		return copy(p, own[:n]), err
	})
}

// blankOutput overwrites with spaces the fields that `rows list` and `rows get` print beside a row's key and value, so
// that the row is a valid change. It leaves all other objects as they are, and moves no byte to another line.
func blankOutput(row []byte) {
	if !bytes.Contains(row, []byte(`"etag"`)) {
		return
	}
	var names []string
	var ends []int
	d := json.NewDecoder(bytes.NewReader(row))
	if open, err := d.Token(); err != nil || open != json.Delim('{') {
		return
	}
	from := int(d.InputOffset())
	for d.More() {
		token, err := d.Token()
		name, _ := token.(string)
		if err != nil || d.Decode(new(json.RawMessage)) != nil || len(names) > 16 {
			return
		}
		names, ends = append(names, name), append(ends, int(d.InputOffset()))
	}
	// With delete, an etag would be meant as a condition.
	if !slices.Contains(names, "table") || !slices.Contains(names, "etag") || slices.Contains(names, "delete") {
		return
	}
	kept := false
	for i, name := range names {
		field := row[from:ends[i]] // with the comma before it
		switch from = ends[i]; {
		case slices.Contains([]string{"table", "etag", "size", "node", "owner", "lag"}, name):
			blank(field)
		case !kept:
			blank(field[:bytes.IndexByte(field, '"')])
			kept = true
		}
	}
}

func blank(text []byte) {
	for i, ch := range text {
		if ch != '\n' {
			text[i] = ' '
		}
	}
}
