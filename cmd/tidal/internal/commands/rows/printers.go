package rows

import (
	"bufio"
	"encoding/base64"
	"strconv"
	"time"
	"unicode/utf8"

	"tidal/cmd/tidal/internal/console"
	"tidal/node/api"
	"tidal/node/kit/escape"
	"tidal/node/load/rowfile"
)

// listBufferBytes is the size of the writes of a list. A write for each row would be most of the command's work.
const listBufferBytes = 64 << 10

// rowPrinter prints the rows of a list in one format.
type rowPrinter interface {
	// add takes the next row, and its TTL if it expires.
	add(row *api.Row, lifetime time.Duration) error
	// finish prints whatever is left. A list that has failed is not finished, so that its JSON does not look complete.
	finish() error
}

func (a *app) newRowPrinter(table, format string, keysOnly bool) rowPrinter {
	out := bufio.NewWriterSize(a.Stdout, listBufferBytes)
	switch format {
	case console.FormatLines:
		return &linesPrinter{out: out, keysOnly: keysOnly, toTerminal: console.IsTerminal(a.Stdout)}
	case console.FormatJSON:
		printEmptyList := func() error { return a.WriteJSON(map[string][]rowOut{"rows": {}}) }
		return &jsonPrinter{out: out, table: table, keysOnly: keysOnly, printEmptyList: printEmptyList}
	}

	headings := []string{"KEY", "VALUE"}
	if format == console.FormatWide {
		headings = []string{"KEY", "VERSION", "SIZE", "VALUE"}
	}
	if keysOnly {
		headings = headings[:len(headings)/2]
	}
	return &columnsPrinter{
		lines:       blockTable{a: a, headings: headings},
		keysOnly:    keysOnly,
		wide:        format == console.FormatWide,
		wholeValues: a.showsWholeValues(format),
	}
}

// columnsPrinter prints the formats table and wide.
type columnsPrinter struct {
	lines                       blockTable
	keysOnly, wide, wholeValues bool
}

func (p *columnsPrinter) add(row *api.Row, _ time.Duration) error {
	key := escape.Printable(row.Key)
	switch {
	case p.keysOnly && p.wide:
		return p.lines.add(key, row.Version.String())
	case p.keysOnly:
		return p.lines.add(key)
	case p.wide:
		return p.lines.add(key, row.Version.String(), strconv.Itoa(len(row.Value)), shownValue(row.Value, p.wholeValues))
	}
	return p.lines.add(key, shownValue(row.Value, p.wholeValues))
}

func (p *columnsPrinter) finish() error { return p.lines.flush() }

// linesPrinter prints the format ndjson.
type linesPrinter struct {
	out                  *bufio.Writer
	keysOnly, toTerminal bool
}

func (p *linesPrinter) add(row *api.Row, lifetime time.Duration) error {
	var line []byte
	if p.keysOnly { // Such a line must not load as a row with an empty value.
		line, _ = api.HistoryRow{Key: row.Key, Version: row.Version}.MarshalJSON() // It never fails.
		line = append(line, '\n')
	} else {
		line = rowfile.AppendRow(p.out.AvailableBuffer(), &api.Change{Key: row.Key, Value: row.Value}, lifetime)
	}

	if p.toTerminal {
		line = []byte(escape.JSON(string(line)))
	}
	_, err := p.out.Write(line)
	return err
}

func (p *linesPrinter) finish() error { return p.out.Flush() }

// jsonPrinter prints the object {"rows":[…]} row by row, with the fields of rowOut and in the layout of
// console.App.WriteJSON. A general encoder would take longer than all other work of the list.
type jsonPrinter struct {
	out            *bufio.Writer
	table          string
	keysOnly       bool
	printEmptyList func() error

	began bool
	text  []byte // It is the JSON of the current row.
}

func (p *jsonPrinter) add(row *api.Row, lifetime time.Duration) error {
	opening := ","
	if !p.began {
		opening = "{\n  \"rows\": ["
	}
	p.began = true
	p.text = append(p.text[:0], opening...)
	p.text = append(p.text, "\n    {\n      \"table\": "...)
	p.text = api.AppendJSON(p.text, p.table)

	if utf8.ValidString(row.Key) {
		p.addText("key", row.Key)
	} else {
		p.addText("key", "")
		p.addText("key_base64", base64.StdEncoding.EncodeToString([]byte(row.Key)))
	}
	version := row.Version.String()
	p.addText("etag", `"`+version+`"`)
	p.addText("version", version)
	if !p.keysOnly {
		p.addValue(row.Value)
	}
	if lifetime > 0 {
		p.addText("ttl", lifetime.String())
	}
	p.text = append(p.text, "\n    }"...)

	if isASCII := utf8.RuneCount(p.text) == len(p.text); !isASCII {
		p.text = []byte(escape.JSON(string(p.text)))
	}
	_, err := p.out.Write(p.text)
	return err
}

func (p *jsonPrinter) addValue(value []byte) {
	p.addName("size")
	p.text = strconv.AppendInt(p.text, int64(len(value)), 10)

	if utf8.Valid(value) {
		p.addText("value", string(value))
	} else {
		p.addText("value_base64", base64.StdEncoding.EncodeToString(value))
	}
}

func (p *jsonPrinter) addText(name, text string) {
	p.addName(name)
	p.text = api.AppendJSON(p.text, text)
}

func (p *jsonPrinter) addName(name string) {
	p.text = append(p.text, ",\n      \""...)
	p.text = append(p.text, name...)
	p.text = append(p.text, `": `...)
}

func (p *jsonPrinter) finish() error {
	if !p.began {
		return p.printEmptyList()
	}
	if _, err := p.out.WriteString("\n  ]\n}\n"); err != nil {
		return err
	}
	return p.out.Flush()
}

// A block of lines that are aligned together ends at either of these limits.
const (
	alignedRows  = 1000
	alignedBytes = 1 << 20
)

// blockTable prints a table as its lines arrive. It aligns them in blocks, to bound its memory.
type blockTable struct {
	a        *app
	headings []string
	cells    [][]string
	bytes    int // of the cells
	began    bool
}

func (t *blockTable) add(cells ...string) error {
	t.cells = append(t.cells, cells)
	for _, cell := range cells {
		t.bytes += len(cell)
	}
	if len(t.cells) < alignedRows && t.bytes < alignedBytes {
		return nil
	}
	return t.flush()
}

// flush prints the buffered lines. The first call also prints the headings.
func (t *blockTable) flush() error {
	var err error
	switch {
	case !t.began:
		err = t.a.WriteTable(t.headings, t.cells)
	case len(t.cells) > 0:
		err = t.a.WriteRows(t.cells)
	}

	t.cells = t.cells[:0]
	t.bytes = 0
	t.began = true
	return err
}
