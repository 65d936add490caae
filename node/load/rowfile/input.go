package rowfile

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
	"regexp"
	"slices"

	"golang.org/x/text/encoding"
	"golang.org/x/text/encoding/ianaindex"
	"golang.org/x/text/encoding/unicode"

	"tidal/node/api"
	"tidal/node/kit/fault"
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

// rowArray reads rows that are not written one on each line, and returns them as lines: the elements of a JSON array,
// or a series of indented objects. Unlike a JSON decoder it holds no more than one row of a bounded size.
type rowArray struct {
	in     *bufio.Reader
	page   bool // the array is the field "rows" of an object
	series bool // there is no array
	line   int  // of the next byte
	n      int  // rows that were read
	row    []byte
	out    bytes.Buffer
	end    error // returned after the last row

	partial bool // the page has the field "next"
}

// openArray returns a rowArray if the input begins as one, and otherwise nil.
func openArray(in *bufio.Reader, head []byte) (*rowArray, error) {
	m := regexp.MustCompile(`^\s*(?:(\[)|(\{\s*"rows"\s*:\s*)(\[)?|\{[ \t\r]*\n)`).FindSubmatch(head)
	if m == nil {
		return nil, nil
	}
	a := &rowArray{in: in, line: 1, page: m[2] != nil, series: m[1] == nil && m[2] == nil}
	if a.series {
		return a, nil
	}
	a.line += bytes.Count(m[0], []byte{'\n'})
	if a.page && m[3] == nil {
		return nil, fmt.Errorf("line %d: the field rows is not a JSON array", a.line)
	}
	_, err := in.Discard(len(m[0]))
	return a, err
}

// Read implements io.Reader.
func (a *rowArray) Read(p []byte) (int, error) {
	for a.out.Len() == 0 {
		if a.end != nil {
			return 0, a.end
		}
		a.end = a.next()
	}
	return a.out.Read(p)
}

// next reads a row into out. It returns io.EOF after the last.
func (a *rowArray) next() error {
	ch, err := a.peek()
	switch {
	case errors.Is(err, io.EOF) && !a.series:
		return fmt.Errorf("the JSON array ends after row %d without a ]", a.n)
	case err != nil:
		return err
	case ch == ']' && !a.series:
		return a.finish()
	case a.n > 0 && !a.series:
		if ch != ',' {
			return fmt.Errorf("line %d: a comma or ] is missing after row %d", a.line, a.n)
		}
		_, _ = a.in.Discard(1) // it was peeked
		if ch, err = a.peek(); err != nil {
			return fmt.Errorf("the JSON array ends after row %d without a ]", a.n)
		}
	}
	a.n++
	if ch == ']' && !a.series {
		return fmt.Errorf("line %d: a comma follows the last row", a.line)
	}
	if ch != '{' {
		return fmt.Errorf("line %d: row %d is not a JSON object", a.line, a.n)
	}
	return a.convert()
}

// convert validates the object that follows, and writes it to out as a line.
func (a *rowArray) convert() error {
	if err := a.readObject(); err != nil && !errors.Is(err, io.EOF) {
		return err
	}
	row, err := parseRow(a.row, a.line, parseElement, a.page)
	if err != nil {
		return fmt.Errorf("row %d: %w", a.n, err)
	}
	a.line += bytes.Count(a.row, []byte{'\n'})

	// A row that is too long as text fits in base64, also behind the other rows of its batch.
	if len(row.Text) >= api.MaxBatch/2 {
		row.Text = AppendRow(nil, &row.Change, row.TTL)
	}
	if err = json.Compact(&a.out, row.Text); err != nil {
		return fmt.Errorf("row %d: %w", a.n, err)
	}
	return a.out.WriteByte('\n')
}

// parseElement parses a change that may have several lines.
func parseElement(text []byte, first int) ([]api.Change, error) {
	return api.ParseChangeArray(slices.Concat([]byte("["), text, []byte("]")), first)
}

// maxElement is the length of the largest row in JSON, which escapes one byte as up to six.
const maxElement = 6*(api.MaxHistoryKey+api.MaxHistoryValue) + 1024

// readObject sets row to the object that follows. A row has no nested objects, so it ends at the first brace
// outside a string; the parser refuses whatever else that may be.
func (a *rowArray) readObject() error {
	a.row = a.row[:0]
	for quoted, escaped := false, false; len(a.row) <= maxElement; {
		ch, err := a.in.ReadByte()
		if err != nil {
			return err
		}
		a.row = append(a.row, ch)
		switch {
		case escaped:
			escaped = false
		case quoted && ch == '\n', !quoted && ch == '}':
			return nil
		case ch == '"':
			quoted = !quoted
		default:
			escaped = quoted && ch == '\\'
		}
	}
	return fmt.Errorf("line %d: row %d exceeds the limit of %d bytes", a.line, a.n, maxElement)
}

// peek skips white space, and returns the next byte without consuming it.
func (a *rowArray) peek() (byte, error) {
	for {
		ch, err := a.in.ReadByte()
		switch {
		case err != nil:
			return 0, err
		case ch == '\n':
			a.line++
		case ch != ' ' && ch != '\t' && ch != '\r':
			return ch, a.in.UnreadByte()
		}
	}
}

// finish reads the input from the array's end. It returns io.EOF if no further rows can be there.
func (a *rowArray) finish() error {
	const most = 64 << 10 // the other fields of a page
	opening := "["
	if a.page {
		opening = `{"rows":[`
	}
	rest, err := io.ReadAll(io.LimitReader(a.in, most))
	if err != nil {
		return err
	}
	if a.page && a.n == 0 && bytes.Contains(rest, []byte(`"keys":`)) {
		return fault.WithHint(errors.New("the page has no values, as after keys_only"), listHint)
	}
	a.partial = bytes.Contains(rest, []byte(`"next":`))
	if _, err = a.peek(); err != nil && !errors.Is(err, io.EOF) {
		return err
	}
	if err == nil || !json.Valid(append([]byte(opening), rest...)) || bytes.Contains(rest, []byte(`"rows":`)) {
		return fmt.Errorf("more text follows the JSON array after row %d, or its end is missing: load each array or page by itself", a.n)
	}
	return io.EOF
}

// ParseEncoding looks up a name such as windows-1252, iso-8859-15 or macintosh. The empty name is UTF-8.
func ParseEncoding(name string) (encoding.Encoding, error) {
	found, err := ianaindex.IANA.Encoding(cmp.Or(name, "utf-8"))
	if err != nil || found == nil {
		return nil, fault.WithHint(fmt.Errorf("unknown --encoding %q", name),
			"use a name such as utf-8, windows-1252, iso-8859-15 or macintosh, or convert the file to UTF-8 with iconv")
	}

	// The decoder for UTF-8 would silently replace the invalid bytes, which a load must refuse.
	if found == unicode.UTF8 {
		return encoding.Nop, nil
	}
	return found, nil
}
