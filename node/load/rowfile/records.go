package rowfile

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"io"
	"slices"

	"tidal/node/api"
	"tidal/node/kit/fault"
)

// Limits of a record.
const (
	maxRecord = api.MaxBatch
	maxCells  = 1 << 14 // the columns of a sheet in Excel
)

const verbatimHint = "if quotes are ordinary text in this file, use --quoting none, or --quoting backslash for jq @tsv, mysql -B and COPY"

// cell is a field of a record.
type cell struct {
	text   []byte
	quoted bool
}

func (c cell) filled() bool { return len(bytes.TrimSpace(c.text)) > 0 }

func (c cell) isQuoted() bool { return c.quoted }

// padded reports whether spaces surround a cell that has no quotes.
func (c cell) padded() bool { return !c.quoted && len(bytes.Trim(c.text, " ")) != len(c.text) }

// record is a row of a CSV file.
type record struct {
	line  int // on which it begins
	cells []cell
}

// width returns the number of cells up to the last one that is filled.
func (r record) width() int {
	for i, c := range slices.Backward(r.cells) {
		if c.filled() {
			return i + 1
		}
	}
	return 0
}

// recordReader splits CSV into records. encoding/csv does not fit: it changes CRLF inside a cell, takes no CR alone as
// a line's end, has no limit, and accepts a quote inside a plain cell only if it also accepts a quote that never closes.
type recordReader struct {
	in        *bufio.Reader
	separator byte
	quoting   Quoting
	trim      bool // spaces around a cell are not part of it
	keepsCR   bool // only LF ends a line
	ended     int  // lines
	size      int  // of the current record
}

// markOfJoinedFile is the byte order mark that `cat a.csv b.csv` leaves in the middle of a text. It would become part of a key.
const markOfJoinedFile = "\ufeff"

// next returns the next record that is not empty, or io.EOF.
func (r *recordReader) next() (record, error) {
	for {
		if _, err := r.in.Peek(1); err != nil {
			return record{}, err
		}
		if mark, _ := r.in.Peek(len(markOfJoinedFile)); string(mark) == markOfJoinedFile {
			_, _ = r.in.Discard(len(mark)) // it was peeked
		}
		rec := record{line: r.ended + 1}
		r.size = 0
		for more := true; more; {
			c, end, err := r.cell()
			if err == nil && len(rec.cells) == maxCells {
				err = fmt.Errorf("it has more than %d cells", maxCells)
			}
			if err != nil {
				return record{}, fmt.Errorf("line %d: %w", rec.line, err)
			}
			rec.cells = append(rec.cells, c)
			more = end == r.separator
		}
		if rec.width() > 0 {
			return rec, nil
		}
	}
}

// cell reads a cell, and the separator or line break after it.
func (r *recordReader) cell() (c cell, end byte, err error) {
	for {
		ch, failed := r.read()
		switch {
		case failed != nil && !errors.Is(failed, io.EOF):
			return c, 0, failed
		case ch == '\r' && r.keepsCR:
			c.text = append(c.text, ch)
		case ch == '\r' && r.follows('\n'), ch == ' ' && r.trim && (c.quoted || len(c.text) == 0):
		case failed != nil, ch == r.separator, ch == '\r', ch == '\n':
			if r.trim && !c.quoted {
				c.text = bytes.TrimRight(c.text, " ")
			}
			return c, ch, nil
		case c.quoted:
			return c, 0, fault.WithHint(errors.New("text follows the quote that closes a cell"),
				`a quote inside quotes is written twice, as in "a ""b"" c"; `+verbatimHint)
		case ch == '"' && len(c.text) == 0 && !r.quoting.keepsQuotes():
			if c.text, err = r.quoted(); err != nil {
				return c, 0, err
			}
			c.quoted = true
		default:
			c.text = append(c.text, ch)
		}
	}
}

// quoted reads the text of a cell, and its closing quote.
func (r *recordReader) quoted() (text []byte, err error) {
	for {
		ch, failed := r.read()
		switch {
		case errors.Is(failed, io.EOF):
			return nil, fault.WithHint(errors.New("a quote is not closed, or the file is cut off"), verbatimHint)
		case failed != nil:
			return nil, failed
		case ch == '"' && !r.follows('"'):
			return text, nil
		case ch == '"':
			_, _ = r.in.Discard(1) // it was peeked
		}
		text = append(text, ch)
	}
}

// read returns the next byte, and counts lines.
func (r *recordReader) read() (byte, error) {
	r.size++
	if r.size > maxRecord {
		return 0, fmt.Errorf("it exceeds the limit of %d bytes, or a quote is not closed", maxRecord)
	}
	ch, err := r.in.ReadByte()
	if ch == '\n' || (ch == '\r' && !r.keepsCR && !r.follows('\n')) {
		r.ended++
	}
	return ch, err
}

func (r *recordReader) follows(ch byte) bool {
	next, _ := r.in.Peek(1) // the next read gets the error again
	return len(next) == 1 && next[0] == ch
}
