package rowfile

import (
	"bufio"
	"compress/gzip"
	"context"
	"errors"
	"fmt"
	"io"

	"golang.org/x/text/encoding"

	"tidal/node/kit/usertext"
)

const inputBuffer = 1 << 20

// Input is the input of a load, with one row on each line.
type Input struct {
	*bufio.Reader

	Unit string // what the number of such a line is in the user's file: "line" or "row"

	array *rowArray // nil for lines
}

// Partial reports, after the last row, whether the input is a page of a scan that more rows follow.
func (in Input) Partial() bool { return in.array != nil && in.array.partial }

// Text returns the input of a load decompressed, and as UTF-8. unmarked is the encoding of a text without a byte order mark.
func Text(r io.Reader, unmarked encoding.Encoding) (*bufio.Reader, error) {
	in := bufio.NewReaderSize(r, inputBuffer)
	var plain io.Reader = in
	if magic, _ := in.Peek(2); string(magic) == "\x1f\x8b" {
		decompressed, err := gzip.NewReader(in)
		if err != nil {
			return nil, gzipError(err)
		}
		plain = gzipReader{decompressed}
	}
	return bufio.NewReaderSize(usertext.NewReader(plain, unmarked), inputBuffer), nil
}

// Lines returns the lines of a load in JSON. An array of rows, or a page of a scan with such an array in "rows", is
// read as one line for each row.
func Lines(r io.Reader) (Input, error) {
	in, err := Text(r, encoding.Nop)
	if err != nil {
		return Input{}, err
	}
	head, err := in.Peek(4096)
	if err != nil && !errors.Is(err, io.EOF) {
		return Input{}, err
	}
	rows, err := openArray(in, head)
	if rows == nil || err != nil {
		return Input{Reader: in, Unit: "line"}, err
	}
	return Input{Reader: bufio.NewReaderSize(rows, inputBuffer), Unit: "row", array: rows}, nil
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
