package rowfile

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"time"
	"unicode/utf8"

	"tidal/node/api"
	"tidal/node/kit/fault"
)

const listHint = "`tidal rows list TABLE -o ndjson`, without --keys-only, prints rows that load"

// Row is a row of a load that some table takes.
type Row struct {
	api.Change

	TTL    time.Duration
	Number int    // of its line
	Text   []byte // in JSON; a batch takes it unless the row needs a transaction
}

// NeedsTxn reports whether no batch can write the row.
func (r *Row) NeedsTxn() bool { return r.TTL > 0 || len(r.Value) > api.MaxValue }

// HasCondition reports whether the row may be written only at a version, which no transaction of a load checks.
func (r *Row) HasCondition() bool { return r.IfVersion != api.Version{} || r.Scanned != api.Version{} }

// AppendRow appends a line that ParseRow takes. A ttl of 0 makes the row permanent.
func AppendRow(dst []byte, change *api.Change, ttl time.Duration) []byte {
	dst = api.AppendChange(dst, change)
	if ttl == 0 {
		return dst
	}

	dst = bytes.TrimSuffix(dst, []byte("}\n"))
	dst = api.AppendJSON(append(dst, `,"ttl":`...), ttl.String())
	return append(dst, "}\n"...)
}

// TxnBytes returns the row's share of the api.MaxHistoryValue bytes of a transaction.
func (r *Row) TxnBytes() int {
	const overhead = 4
	return overhead + len(r.Key) + len(r.Value)
}

// HistoryOnly says why only a history table takes the row. It returns "" if every table does.
func (r *Row) HistoryOnly() string {
	switch {
	case r.TTL > 0:
		return "a ttl"
	case len(r.Value) > api.MaxValue:
		return fmt.Sprintf("a value of %d bytes, above the limit of %d", len(r.Value), api.MaxValue)
	case !utf8.ValidString(r.Key):
		return "a key that is not UTF-8"
	}
	return ""
}

// check refuses a row that no table takes.
func (r *Row) check() error {
	if err := api.CheckKeyBytes(r.Key); err != nil {
		return errors.New(api.AsError(err).Message)
	}
	if r.NeedsTxn() && r.Scanned != (api.Version{}) {
		return errors.New("a row with a ttl or a value above 1 MiB takes no version")
	}
	if over := r.TxnBytes() - api.MaxHistoryValue; over > 0 {
		return fmt.Errorf("the row's value has %d bytes: the limit is %d, and %d for this key in a history table", len(r.Value), api.MaxValue, len(r.Value)-over)
	}
	return nil
}

// ParseRow parses a line that is not blank. Beyond the lines of a batch it takes the rows that commands print, a number
// or a boolean as the value, a ttl, and the values of a history table. The row may alias the line.
func ParseRow(line []byte, number int) (Row, error) {
	return parseRow(line, number, api.ParseChanges, false)
}

// parseRow is ParseRow with a parser for batches of one change. A page is a copy of a table, so with inPage the row's version is
// no condition.
func parseRow(text []byte, number int, parse func([]byte, int) ([]api.Change, error), inPage bool) (Row, error) {
	changes, err := parse(text, number)
	hasVersionOfCopy := err == nil && inPage && changes[0].Scanned != api.Version{}
	if err == nil && !hasVersionOfCopy {
		return Row{Change: changes[0], Number: number, Text: text}, nil
	}

	fields := splitObject(text)
	if fields == nil {
		if regexp.MustCompile(`,\s*}\s*$`).Match(text) { // err may blame an earlier number, which is allowed here
			err = fmt.Errorf("line %d: JSON allows no comma before the closing brace", number)
		}
		return Row{}, err
	}

	row := Row{Number: number, Text: fields.change(inPage)}
	changes, err = parse(row.Text, number)
	switch {
	case err == nil:
		row.Change = changes[0]
	case api.CodeOf(err) == api.CodeTooLarge && !fields.has("if_version"):
		row.Change, err = api.ParseRowLine(row.Text, number)
	case fields.has("version") && !fields.has("value", "value_base64", "delete"):
		err = fault.WithHint(fmt.Errorf("line %d: the row has no value, as after --keys-only", number), listHint)
	case number == 1:
		err = fault.WithHint(err, api.AsError(err).Hint+"; --format object takes an object's fields as keys")
	}
	if err != nil {
		return Row{}, err
	}

	row.TTL, err = fields.ttl()
	if err == nil {
		err = row.check()
	}
	if err != nil {
		return Row{}, fmt.Errorf("line %d: %w", number, err)
	}
	if row.TTL > 0 { // The text of the change lacks it.
		row.Text = AppendRow(nil, &row.Change, row.TTL)
	}
	return row, nil
}

// field is a field of a JSON object.
type field struct {
	name  string
	lead  []byte // from the end of the previous field to the value
	value json.RawMessage
}

// object is the fields of a JSON object, in their order.
type object []field

// splitObject returns nil unless the text is one JSON object that has few enough fields for a row.
func splitObject(text []byte) (fields object) {
	const most = 16
	d := json.NewDecoder(bytes.NewReader(text))
	if open, err := d.Token(); err != nil || open != json.Delim('{') {
		return nil
	}
	for from := int(d.InputOffset()); d.More(); from = int(d.InputOffset()) {
		var f field
		token, err := d.Token()
		if err != nil || d.Decode(&f.value) != nil || len(fields) == most {
			return nil
		}
		f.name, _ = token.(string)
		f.lead = text[from : int(d.InputOffset())-len(f.value)]
		fields = append(fields, f)
	}
	if string(bytes.Trim(text[d.InputOffset():], " \t\r\n")) != "}" {
		return nil
	}
	return fields
}

// has reports whether the object has one of the fields.
func (o object) has(names ...string) bool {
	return slices.ContainsFunc(o, func(f field) bool { return slices.Contains(names, f.name) })
}

// change returns the object as a change of a batch: without its ttl and the fields that `rows list` and `rows get` add.
// The other fields stay on their lines.
func (o object) change(inPage bool) []byte {
	dropped := []string{"ttl"}
	if o.has("table") && o.has("etag") && !o.has("delete") { // with delete, an etag would be meant as a condition
		dropped = append(dropped, "table", "etag", "version", "size", "node", "owner", "lag")
	}
	if inPage && !o.has("delete") {
		dropped = append(dropped, "version")
	}
	out := []byte("{")
	first := true
	for _, f := range o {
		if slices.Contains(dropped, f.name) {
			out = append(out, bytes.Repeat([]byte("\n"), bytes.Count(f.lead, []byte("\n")))...)
			continue
		}
		if first && bytes.HasPrefix(bytes.TrimSpace(f.lead), []byte(",")) {
			f.lead = bytes.Replace(f.lead, []byte(","), nil, 1)
		}
		if f.name == "value" {
			f.value = quoteScalar(f.value)
		}
		out = append(out, f.lead...)
		out = append(out, f.value...)
		first = false
	}
	return append(out, '}')
}

// quoteScalar returns a number or a boolean as a string of the same characters, and other JSON unchanged.
func quoteScalar(value []byte) []byte {
	if bytes.ContainsAny(value[:1], `"{[n`) {
		return value
	}
	return api.AppendJSON(nil, string(value))
}

// ttl returns the field ttl, or 0.
func (o object) ttl() (ttl time.Duration, err error) {
	for _, f := range o {
		if f.name != "ttl" {
			continue
		}
		if ttl > 0 || o.has("delete", "if_version") {
			return 0, errors.New("a row has one ttl at most, and none with delete or if_version")
		}
		var text string
		if json.Unmarshal(f.value, &text) != nil {
			text = string(f.value) // a number lacks its unit
		}
		ttl, err = api.ParseTTL(text)
		if err != nil {
			return 0, fmt.Errorf("ttl: %w", err)
		}
	}
	return ttl, nil
}
