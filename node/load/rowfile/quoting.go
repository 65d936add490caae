package rowfile

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	"tidal/node/kit/fault"
)

// Quoting is the way in which a file's cells hold separators and line breaks. Excel writes TSV with the quotes of CSV;
// jq, mysql and PostgreSQL's COPY write backslashes; paste and psql -A write the cells as they are.
type Quoting string

// The ways of quoting. Without one, a file is read as with Quotes, and doubts judges that reading.
const (
	Quotes      Quoting = "csv"
	Backslashes Quoting = "backslash"
	Verbatim    Quoting = "none"
)

const quotingHint = "--quoting csv removes quotes, as Excel writes them; --quoting backslash decodes \\n, as jq @tsv, mysql -B and COPY write it; " +
	"--quoting none keeps both"

// keepsQuotes reports whether a quote is an ordinary character.
func (q Quoting) keepsQuotes() bool { return q == Backslashes || q == Verbatim }

// null is PostgreSQL's cell without a value.
const null = `\N`

// unescape decodes the backslashes of a cell.
func unescape(text []byte) (out []byte, err error) {
	if string(text) == null {
		return nil, errors.New(`\N stands for NULL, which no row can hold`)
	}
	for {
		before, after, found := bytes.Cut(text, []byte(`\`))
		out = append(out, before...)
		if !found {
			return out, nil
		}
		if len(after) == 0 {
			return nil, errors.New("a cell ends with a single backslash")
		}
		i := strings.IndexByte(`\tnr0bfv`, after[0])
		if i < 0 {
			return nil, fmt.Errorf("a backslash precedes %.1q, which is no escape", after)
		}
		out = append(out, "\\\t\n\r\x00\b\f\v"[i])
		text = after[1:]
	}
}

// doubts watches a file whose quoting the user has not named for lines that could mean something else. It refuses those
// whose other reading is as likely, and notes the first of each other kind.
type doubts struct {
	layout

	carriageReturns bool // end the lines, as in Excel's files
	noEscapes       bool // some cell shows that the file's writer uses no backslashes

	quoted, escaped, spaced, hashed int // the first line of each kind
}

// see takes a record before it is checked.
func (d *doubts) see(rec record) error {
	if err := d.seeProse(rec); err != nil {
		return err
	}
	if d.lacks(rec) || (d.separator != '\t' && d.separator != '|') {
		return nil
	}
	key := rec.cells[d.key]
	value := rec.cells[d.value]
	for _, c := range []cell{key, value} {
		d.seeBackslashes(rec.line, c)
	}
	if slices.ContainsFunc(d.header.cells, cell.isQuoted) || !slices.ContainsFunc(rec.cells, cell.isQuoted) {
		return nil
	}
	d.quoted = cmp.Or(d.quoted, rec.line)
	if d.joinsRows(rec) {
		return fault.WithHint(fmt.Errorf("line %d: a quote either joins the next lines into one cell, or is text and they are rows", rec.line), quotingHint)
	}
	// Excel quotes only the cells that need it, and programs that quote more also quote the key.
	needless := value.quoted && !bytes.ContainsAny(value.text, "\t\r\n\",;") && len(bytes.TrimSpace(value.text)) == len(value.text)
	if needless && !key.quoted && d.separator == '\t' {
		return fault.WithHint(fmt.Errorf("line %d: the quotes of %.40q may be part of the value or not", rec.line, value.text), quotingHint)
	}
	return nil
}

// seeProse looks for the habits of typed text: comments, and a space after a comma.
func (d *doubts) seeProse(rec record) error {
	if first := rec.cells[0]; !first.quoted && bytes.HasPrefix(first.text, []byte("#")) {
		d.hashed = cmp.Or(d.hashed, rec.line)
		if len(rec.cells) == 1 || (d.separator != '\t' && bytes.HasPrefix(rec.cells[1].text, []byte(" "))) {
			return fault.WithHint(fmt.Errorf("line %d looks like a comment, and CSV has none", rec.line), "remove the line; if it is a row, put its first cell in quotes")
		}
	}
	for _, c := range rec.cells {
		if d.separator == '\t' || !c.padded() || !bytes.HasPrefix(bytes.TrimLeft(c.text, " "), []byte(`"`)) {
			continue
		}
		d.spaced = cmp.Or(d.spaced, rec.line)
		if bytes.Count(c.text, []byte(`"`))%2 == 1 {
			return fault.WithHint(fmt.Errorf("line %d: a space precedes a quote, so the quote opens no cell", rec.line), "remove the space after the separator")
		}
	}
	return nil
}

func (d *doubts) seeBackslashes(line int, c cell) {
	if d.separator != '\t' || !bytes.Contains(c.text, []byte(`\`)) {
		return
	}
	if _, err := unescape(c.text); err != nil && string(c.text) != null {
		d.noEscapes = true
		return
	}
	d.escaped = cmp.Or(d.escaped, line)
}

// joinsRows reports whether a record has several lines, and each would be a whole row.
func (d *doubts) joinsRows(rec record) bool {
	var cells [][]byte
	for _, c := range rec.cells {
		cells = append(cells, c.text)
	}
	text := bytes.Join(cells, []byte{d.separator})
	if d.carriageReturns && !bytes.Contains(text, []byte("\r")) { // Excel breaks a cell with LF alone
		return false
	}
	lines := bytes.FieldsFunc(text, func(r rune) bool { return r == '\r' || r == '\n' })
	return len(lines) > 1 && !slices.ContainsFunc(lines, func(line []byte) bool { return bytes.Count(line, []byte{d.separator})+1 < d.width })
}

// settle follows the last record.
func (d *doubts) settle(out *output) error {
	if d.escaped > 0 && !d.noEscapes && !d.carriageReturns {
		return fault.WithHint(fmt.Errorf("line %d: a backslash may begin an escape or be text", d.escaped), quotingHint)
	}
	for _, note := range []struct {
		line int
		text string
	}{
		{d.quoted, "the quotes around cells are removed, as Excel writes them; --quoting none keeps them"},
		{d.escaped, "backslashes are kept; --quoting backslash decodes them"},
		{d.spaced, "quotes after a space are kept, and so is the space"},
		{d.hashed, "a line that begins with # is loaded as a row"},
	} {
		if note.line > 0 {
			out.notef("line %d: %s", note.line, note.text)
		}
	}
	return nil
}
