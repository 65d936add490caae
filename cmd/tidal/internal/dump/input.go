package dump

import (
	"bufio"
	"bytes"
	"compress/gzip"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
)

const inputBuffer = 1 << 20

// Input is the input of a load, with one row on each line.
type Input struct {
	*bufio.Reader

	Unit string // what the number of such a line is in the user's file: "line" or "row"
}

// Text returns the input of a load decompressed, and as UTF-8 if it begins with a byte order mark.
func Text(r io.Reader) (text *bufio.Reader, marked bool, err error) {
	in := bufio.NewReaderSize(r, inputBuffer)
	if magic, _ := in.Peek(2); string(magic) == "\x1f\x8b" {
		plain, bad := gzip.NewReader(in)
		if bad != nil {
			return nil, false, gzipError(bad)
		}
		in = bufio.NewReaderSize(gzipReader{plain}, inputBuffer)
	}
	return Unmarked(in)
}

// Lines returns the lines of a load in JSON. An array of rows, or a page of a scan with such an array in "rows", is
// read as one line for each row.
func Lines(r io.Reader) (Input, error) {
	in, _, err := Text(r)
	if err != nil {
		return Input{}, err
	}
	head, err := in.Peek(4096)
	if err != nil && !errors.Is(err, io.EOF) {
		return Input{}, err
	}
	rows, err := openArray(in, head)
	if rows == nil || err != nil {
		return Input{in, "line"}, err
	}
	return Input{bufio.NewReaderSize(rows, inputBuffer), "row"}, nil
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

// BlankOutput overwrites with spaces the fields that `rows list` and `rows get` print beside a row's key and value, so
// that the row is a valid change. It leaves all other objects as they are, and moves no byte to another line.
func BlankOutput(row []byte) {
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
		from = ends[i]
		switch {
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
