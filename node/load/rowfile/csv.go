package rowfile

import (
	"bufio"
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"

	"golang.org/x/text/encoding"

	"tidal/node/kit/fault"
	"tidal/node/kit/phrase"
	"tidal/node/kit/plural"
)

// The separator and the header are sought in this many bytes and records.
const (
	sampleBytes   = 64 << 10
	sampleRecords = 20
)

// layout is the way to read a CSV file.
type layout struct {
	separator  byte
	quoting    Quoting
	trim       bool
	isDecoded  bool   // The user has named an encoding, whose decoder turns invalid bytes into U+FFFD.
	header     record // zero: there is none
	above      int    // records above the header
	width      int    // columns
	key, value int    // their indexes
}

func convertCSV(out *output, in *bufio.Reader, o Options) error {
	in = bufio.NewReaderSize(in, sampleBytes)
	head, err := peek(in, sampleBytes)
	if err != nil {
		return err
	}
	if bytes.IndexByte(head, 0) >= 0 { // Without a header, the cells of such a file could pass for rows.
		return fault.WithHint(errors.New("it is binary, such as a workbook, or UTF-16 without a byte order mark"), "save it as CSV in UTF-8")
	}

	r := &recordReader{in: in, quoting: o.Quoting}
	if m := regexp.MustCompile(`^"?sep=([^"\r\n])"?(\r\n?|\n)`).FindSubmatch(head); m != nil && len(m[1]) == 1 { // as Excel reads it
		o.Separator = cmp.Or(o.Separator, m[1][0])
		r.ended = 1
		head = head[len(m[0]):]
		_, _ = in.Discard(len(m[0])) // it was peeked, and head stays valid until the next read
	}

	l, err := chooseLayout(head, r.ended, o)
	if err != nil {
		return err
	}

	l.isDecoded = o.Encoding != nil && o.Encoding != encoding.Nop
	l.describe(out)
	r.separator = l.separator
	r.trim = l.trim

	end := bytes.IndexAny(head, "\r\n")
	carriageReturns := end >= 0 && head[end] == '\r'
	r.keepsCR = o.Quoting == Backslashes && !carriageReturns // mysql does not escape it
	return convertRecords(out, r, &doubts{layout: l, carriageReturns: carriageReturns})
}

// convertRecords converts the records below the header.
func convertRecords(out *output, r *recordReader, d *doubts) error {
	for {
		rec, err := r.next()
		switch {
		case errors.Is(err, io.EOF):
			return d.settle(out)
		case err != nil:
			return err
		case rec.line <= d.header.line:
			continue
		case d.quoting == "":
			err = d.see(rec)
		}
		if err == nil {
			err = d.add(out, rec)
		}
		if err != nil {
			return err
		}
	}
}

// add checks a record, and writes its row.
func (l layout) add(out *output, rec record) error {
	if err := l.check(rec); err != nil {
		return err
	}
	key := rec.cells[l.key].text
	value := rec.cells[l.value].text
	if l.quoting != Backslashes {
		return out.add(rec.line, key, value)
	}
	key, badKey := unescape(key)
	value, badValue := unescape(value)
	if err := cmp.Or(badKey, badValue); err != nil {
		return fmt.Errorf("line %d: %w", rec.line, err)
	}
	return out.add(rec.line, key, value)
}

// sample returns the first records of head, up to the first error.
func sample(head []byte, ended int, separator byte, quoting Quoting, trim bool) (all []record, err error) {
	r := &recordReader{in: bufio.NewReader(bytes.NewReader(head)), separator: separator, quoting: quoting, trim: trim, ended: ended}
	for len(all) < sampleRecords {
		rec, err := r.next()
		if err != nil {
			return all, err
		}
		all = append(all, rec)
	}
	return all, nil
}

// chooseLayout returns the layout of the only separator that fits.
func chooseLayout(head []byte, ended int, o Options) (layout, error) {
	separators := []byte(",;\t|")
	if o.Separator != 0 {
		separators = []byte{o.Separator}
	}

	var fits, even []layout // the latter fit every record of the sample
	var widest record
	var broken error
	for _, separator := range separators {
		records, err := sample(head, ended, separator, o.Quoting, !o.NoHeader)
		if len(records) == 0 {
			broken = cmp.Or(broken, err)
			continue
		}
		if widest.cells == nil || len(records[0].cells) > len(widest.cells) {
			widest = records[0]
		}

		find := namedColumns
		if o.NoHeader {
			find = numberedColumns
		}
		if l, found := find(records, o); found {
			l.separator = separator
			l.quoting = o.Quoting
			fits = append(fits, l)
			if !slices.ContainsFunc(records[l.above:], l.lacks) {
				even = append(even, l)
			}
		}
	}

	// A separator that fits every record of the sample beats one that fits only some.
	if len(even) > 0 {
		fits = even
	}
	switch {
	case len(fits) > 1:
		return layout{}, fault.WithHint(fmt.Errorf("both %q and %q could separate its columns", fits[0].separator, fits[1].separator), "choose one with --separator")
	case len(fits) == 1:
		return fits[0].settle(head, ended, o)
	case widest.cells != nil:
		return layout{}, noColumns(widest, o)
	case errors.Is(broken, io.EOF):
		return layout{}, errors.New("it has no rows")
	}
	return layout{}, broken
}

// names returns the names of the key's and the value's column.
func (o Options) names() (key, value string) {
	if o.NoHeader {
		return cmp.Or(o.KeyColumn, "1"), cmp.Or(o.ValueColumn, "2")
	}
	return cmp.Or(o.KeyColumn, "key"), cmp.Or(o.ValueColumn, "value")
}

// CheckColumns returns an error if the options cannot select two columns.
func (o Options) CheckColumns() error {
	key, value := o.names()
	if strings.EqualFold(key, value) {
		return fmt.Errorf("--key-column and --value-column are both %q", key)
	}
	for _, text := range []string{key, value} {
		if n, _ := strconv.Atoi(text); o.NoHeader && n < 1 {
			return fmt.Errorf("with --no-header, --key-column and --value-column are numbers from 1, and %q is none", text)
		}
	}
	return nil
}

// named returns a test for a cell of the header.
func named(name string) func(cell) bool {
	return func(c cell) bool {
		return strings.EqualFold(strings.TrimSpace(string(c.text)), strings.TrimSpace(name))
	}
}

// namedColumns finds the first record that has both names.
func namedColumns(records []record, o Options) (layout, bool) {
	key, value := o.names()
	for i, rec := range records {
		l := layout{header: rec, above: i, width: rec.width(), key: slices.IndexFunc(rec.cells, named(key)), value: slices.IndexFunc(rec.cells, named(value))}
		if l.key >= 0 && l.value >= 0 {
			return l, true
		}
	}
	return layout{}, false
}

// numberedColumns reports whether the first record has both columns.
func numberedColumns(records []record, o Options) (layout, bool) {
	key, value := o.names()
	k, _ := strconv.Atoi(key) // CheckColumns has passed
	v, _ := strconv.Atoi(value)
	return layout{width: max(k, v, records[0].width()), key: k - 1, value: v - 1}, len(records[0].cells) >= max(k, v)
}

func noColumns(first record, o Options) error {
	key, value := o.names()
	if o.NoHeader {
		return fault.WithHint(fmt.Errorf("line %d has %s, and lacks column %s or %s", first.line, plural.Count(len(first.cells), "cell"), key, value),
			"--separator names another separator than a comma, a semicolon, a tab or |")
	}
	return fault.WithHint(
		fmt.Errorf("it is not JSON, and as CSV it has no header with the columns %q and %q: line %d has %s", key, value, first.line, listCells(first.cells)),
		"name the columns with --key-column and --value-column, or use --no-header. Convert another format to JSON, "+
			"without comments; `tidal rows list TABLE -o ndjson` and `etcdctl get -w json` print rows that load")
}

func listCells(cells []cell) string {
	var names []string
	for _, c := range cells {
		names = append(names, fmt.Sprintf("%.40q", c.text))
	}
	return phrase.FirstFew(names)
}

// settle refuses an ambiguous choice of columns. A header with spaces around its names shows that the cells have them
// only for alignment.
func (l layout) settle(head []byte, ended int, o Options) (layout, error) {
	if o.NoHeader {
		if l.width > 2 && (o.KeyColumn == "" || o.ValueColumn == "") {
			return l, fault.WithHint(fmt.Errorf("it has %d columns and no header", l.width), "give the numbers of two with --key-column and --value-column")
		}
		return l, nil
	}
	for _, i := range []int{l.key, l.value} {
		if name := string(l.header.cells[i].text); slices.ContainsFunc(l.header.cells[i+1:], named(name)) {
			return l, fmt.Errorf("line %d: two columns are named %q", l.header.line, name)
		}
	}
	if err := l.refuseColumnsOfAChange(o); err != nil {
		return l, err
	}
	exact, _ := sample(head, ended, l.separator, o.Quoting, false) // it ends early if a space follows a quote
	l.trim = len(exact) <= l.above || slices.ContainsFunc(exact[l.above].cells, cell.padded)
	return l, nil
}

// refuseColumnsOfAChange refuses a column that would be a condition, an expiry or a delete in JSON. The load would write
// its row regardless. An operator who names both columns has chosen to leave the others out.
func (l layout) refuseColumnsOfAChange(o Options) error {
	if o.KeyColumn != "" && o.ValueColumn != "" {
		return nil
	}

	for _, name := range []string{"if_version", "version", "etag", "ttl", "delete"} {
		if at := slices.IndexFunc(l.header.cells, named(name)); at >= 0 && at != l.key && at != l.value {
			return fault.WithHint(fmt.Errorf("line %d: a load of CSV would not obey the column %q", l.header.line, name),
				"write the rows as JSON, or pass --key-column and --value-column to load only those two")
		}
	}
	return nil
}

// describe notes the parts of the file that are not loaded.
func (l layout) describe(out *output) {
	if l.above > 0 {
		out.notef("the header is in line %d, and the text above it is not loaded", l.header.line)
	}
	var others []cell
	for i, c := range l.header.cells {
		if i != l.key && i != l.value && c.filled() {
			others = append(others, c)
		}
	}
	if len(others) > 0 {
		out.notef("these columns are not loaded: %s", listCells(others))
	}
}

// lacks reports whether a record ends before one of the two columns.
func (l layout) lacks(rec record) bool { return len(rec.cells) <= max(l.key, l.value) }

// check refuses a record that does not fit the layout.
func (l layout) check(rec record) error {
	bad := func(hint, format string, args ...any) error {
		return fault.WithHint(fmt.Errorf("line %d: %s", rec.line, fmt.Sprintf(format, args...)), hint)
	}
	switch {
	case rec.width() > l.width:
		return bad(fmt.Sprintf("a cell that holds %q needs quotes", l.separator), "it has %d cells, and the first row has %d", rec.width(), l.width)
	case l.lacks(rec) && slices.ContainsFunc(rec.cells, cell.isQuoted):
		return bad(verbatimHint, "without its quotes it has %s, and the first row has %d", plural.Count(len(rec.cells), "cell"), l.width)
	case l.lacks(rec):
		return bad("remove text that is not a row; an empty value still has its separator", "it has %s, and the first row has %d", plural.Count(len(rec.cells), "cell"), l.width)
	}
	switch key, value := rec.cells[l.key], rec.cells[l.value]; {
	case l.isDecoded && (bytes.ContainsRune(key.text, utf8.RuneError) || bytes.ContainsRune(value.text, utf8.RuneError)):
		return fault.WithHint(fmt.Errorf("line %d has bytes that its --encoding does not know", rec.line), "name the encoding in which the file was saved")
	case !utf8.Valid(key.text) || !utf8.Valid(value.text):
		return bad("save it as CSV in UTF-8, or name its encoding, as in --encoding windows-1252", "it is not UTF-8")
	case key.padded() && !l.quoting.keepsQuotes():
		return bad("remove the spaces, or keep them by quotes", "spaces surround the key %.100q", key.text)
	case l.header.cells != nil && named(string(l.header.cells[l.key].text))(key) && named(string(l.header.cells[l.value].text))(value):
		return bad("load each part by itself", "it repeats the header")
	}
	return nil
}
